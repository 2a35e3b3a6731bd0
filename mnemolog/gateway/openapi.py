"""Build the OpenAPI 3.1 document from the table of operations."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from mnemolog.api import NAME_HEADER, TENANT_HEADER, USER_HEADER, USER_PREFIX
from mnemolog.gateway.datarobot.formats import Detail
from mnemolog.gateway.model_schemas import COMPONENTS, describe_result, replace_refs
from mnemolog.gateway.openapi_examples import EXAMPLES
from mnemolog.gateway.openapi_prompts import adapt_request, adapt_result
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import PROBLEM, speaks_datarobot, speaks_native
from mnemolog.gateway.sap.formats import Error
from mnemolog.service.errors import ProblemDetails

_DESCRIPTION = f"""\
Memory for AI agents. Send an API token as `Authorization: Bearer TOKEN`, and bodies as JSON.

To limit a request to one user, put `{USER_PREFIX}` before the path of any route, and send the user's name \
in the header `{USER_HEADER.title()}`, percent-encoded. The request then needs no `user`, \
and other users' ids get 404.

To guard against the wrong token, send the tenant that you expect in the header `{TENANT_HEADER.title()}`, \
percent-encoded. With another tenant's credential, the request is rejected as invalid. \
The response names the credential's tenant in the same header.

A proxy may rewrite a name in a path, for example by merging its slashes. To make such a request fail, repeat the \
percent-encoded name in the header `{NAME_HEADER.title()}`. The routes under `/people/{{user}}` require either \
this header or the same name in `?user=`.

A list returns one page of `items`. Send its `next` as `after` to get the next page. On the last, `next` is null."""
_TEXT = {"type": "string"}
_PATH_PARAMETER = re.compile(r"{(\w+)}")
_READ = Parameter("Mnemolog-Position", "wait until the write at this log position is visible", _TEXT, "header")
_WRITE = Parameter("Idempotency-Key", "makes a retry of this write safe for 24 hours", _TEXT, "header")
_NAME = Parameter("Mnemolog-Name", "the user's name again, percent-encoded", _TEXT, "header", required=True)
_WRITE_RESPONSE_HEADERS = {
    "Mnemolog-Command": {"description": "the id of the command", "schema": _TEXT},
    "Mnemolog-Position": {
        "description": ("the write's log position (slot/epoch:offset), which a later read can wait for"),
        "schema": _TEXT,
    },
}
_STATUS_DESCRIPTIONS = {
    200: "OK",
    201: "Created",
    202: "Accepted, but not finished yet",
    204: "Done",
    400: "The request is not valid",
    401: "The credential is missing or not valid",
    429: "Too many requests from this tenant; `Retry-After` says how many seconds to wait",
    403: "Not allowed",
    404: "Not found",
    409: "Conflicts with the current state; the message says why",
    415: "The media type is not one of those listed",
    422: "The request is not valid",
    500: "Unavailable or timed out; the message says what to do",
    502: "The model is unreachable, rejected the operator's key, or timed out",
    503: "Not available now; try again",
    504: "Timed out with an unknown outcome; the message says what to do",
}


class Problem(ProblemDetails):
    """An error (RFC 9457). `existing` is the id of the entity that causes a conflict."""


def document(operations: Sequence[Operation], version: str) -> dict[str, Any]:
    """Return the OpenAPI document for these operations."""
    schemas: dict[str, Any] = {}
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _describe_operation(operation, schemas)
    security = {
        "client": {
            "type": "oauth2",
            "flows": {"clientCredentials": {"tokenUrl": "/oauth/token", "scopes": {}}},
        },
        "token": {"type": "http", "scheme": "bearer", "description": "An API token; `Token …` is accepted as well."},
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "mnemolog",
            "version": version,
            "description": _DESCRIPTION,
        },
        "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": security},
    }


def _describe_operation(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    declared_parameters = [*operation.parameters]
    declared_parameters += {"read": [_READ], "write": [_WRITE], "none": []}[operation.effect]
    path_names = _PATH_PARAMETER.findall(operation.path)
    if "user" in path_names:
        declared_parameters.append(_NAME)
    parameters = [{"name": name, "in": "path", "required": True, "schema": _TEXT} for name in path_names]
    parameters += [
        {"name": parameter.name, "in": parameter.place, "description": parameter.about, "schema": parameter.schema}
        | ({"required": True} if parameter.required else {})
        for parameter in declared_parameters
    ]

    description: dict[str, Any] = {
        "operationId": operation.operation_id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "parameters": parameters,
        "responses": _describe_responses(operation, schemas),
    }
    if operation.description:
        description["description"] = operation.description
    if operation.entrance != "open":
        description["security"] = [{scheme: []} for scheme in ("client", "token")]
        description["x-mnemolog-rights"] = list(operation.rights)

    # Describe the request body as custom media types, JSON with a schema, or a form if it only has an example.
    if operation.media:
        content = {}
        for media, (schema, example) in operation.media.items():
            body = dict(schema)
            schemas |= _lift_refs(body.pop("$defs", {}))
            content[media] = {"schema": _lift_refs(body), "example": example}
        description["requestBody"] = {"content": content}
    elif operation.body is not None:
        body = adapt_request(dict(operation.body))
        schemas |= _lift_refs(body.pop("$defs", {}))
        content = {"schema": _lift_refs(body), "example": operation.example}
        description["requestBody"] = {"content": {"application/json": content}}
    elif operation.example is not None:
        form = {"schema": {"type": "object"}, "example": operation.example}
        description["requestBody"] = {"content": {"application/x-www-form-urlencoded": form}}
    return description


def _add_result(model: type, schemas: dict[str, Any]) -> str:
    """Add the schemas of a result to the components, and return its name.

    Raises ValueError if two different schemas have the same title.
    """
    name, components = describe_result(model)
    for title, schema in components.items():
        component = adapt_result(title, schema) | ({"examples": [EXAMPLES[title]]} if title in EXAMPLES else {})
        if schemas.setdefault(title, component) != component:
            message = f"two schemas are named {title}; give one of the models another title"
            raise ValueError(message)
    return name


def _describe_responses(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    """Return an operation's responses by status, and add their models to `schemas`.

    An authenticated operation also lists the errors for authentication, rate limits, validation and outages.
    """
    success: dict[str, Any] = {"description": _STATUS_DESCRIPTIONS[operation.status]}
    if operation.answer is not None:
        name = _add_result(operation.answer, schemas)
        success["content"] = {"application/json": {"schema": {"$ref": COMPONENTS + name}}}
    if operation.effect == "write":
        success["headers"] = _WRITE_RESPONSE_HEADERS

    responses = {str(operation.status): success}
    for status in operation.also:
        responses[str(status)] = {**success, "description": _STATUS_DESCRIPTIONS[status]}

    is_native = speaks_native(operation.path)
    if speaks_datarobot(operation.path):
        error_name = _add_result(Detail, schemas)
    else:
        error_name = _add_result(Problem if is_native else Error, schemas)
    error = {"schema": {"$ref": COMPONENTS + error_name}}
    media_type = PROBLEM if is_native else "application/json"
    for status in sorted({*operation.errors, *_list_implied_errors(operation)}):
        responses[str(status)] = {"description": _STATUS_DESCRIPTIONS[status], "content": {media_type: error}}
    return responses


def _list_implied_errors(operation: Operation) -> list[int]:
    if operation.entrance == "open":
        return []

    is_datarobot = speaks_datarobot(operation.path)
    statuses = [401, 429, 500 if is_datarobot else 503]
    if operation.rights:
        statuses.append(403)
    if operation.effect == "write":
        statuses += [422] if is_datarobot else [422, 504]
    elif operation.effect == "read":
        statuses.append(422 if is_datarobot else 400)  # Any read can fail on an invalid `Mnemolog-Position`.
    return statuses


def _lift_refs(schema: Any) -> Any:
    return replace_refs(schema, lambda ref: {"$ref": ref.replace("#/$defs/", COMPONENTS)})
