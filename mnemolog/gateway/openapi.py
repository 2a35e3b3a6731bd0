"""Build the OpenAPI 3.1 document and its HTML page from the table of operations.

The page loads no scripts or fonts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from html import escape
from typing import Any

from mnemolog.gateway.datarobot.formats import Detail
from mnemolog.gateway.model_schemas import COMPONENTS, describe_result, replace_refs
from mnemolog.gateway.openapi_examples import EXAMPLES
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import PROBLEM, speaks_datarobot, speaks_native
from mnemolog.gateway.sap.formats import Error
from mnemolog.service.errors import ProblemDetails

_TEXT = {"type": "string"}
_PATH_PARAMETER = re.compile(r"{(\w+)}")
_READ = Parameter("Mnemolog-Position", "wait until reads show this position of an earlier write", _TEXT, "header")
_WRITE = Parameter("Idempotency-Key", "makes a repeat of this write safe for 24 hours", _TEXT, "header")
_WRITE_RESPONSE_HEADERS = {
    "Mnemolog-Command": {"description": "the id of the command", "schema": _TEXT},
    "Mnemolog-Position": {"description": "slot/epoch:offset, for reads elsewhere", "schema": _TEXT},
}
_STATUS_DESCRIPTIONS = {
    200: "OK",
    201: "Created",
    202: "Accepted, but not finished yet",
    204: "Done",
    400: "The request is not valid",
    401: "The credential is missing or not valid",
    429: "Too many requests of this tenant; `Retry-After` says how many seconds to wait",
    403: "Not allowed",
    404: "Not found",
    409: "In conflict with the present state; the text says why",
    415: "The media type is not one of those listed",
    422: "The request is not valid",
    500: "Not available, or the outcome is not known in time; the text says what to do",
    503: "Not available now; try again",
    504: "The outcome is not known in time; the text says what to do",
}


class Problem(ProblemDetails):
    """A refusal (RFC 9457). `existing` is the id of what causes a conflict."""


def document(operations: Sequence[Operation], version: str) -> dict[str, Any]:
    """Return the OpenAPI document of these operations."""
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
            "description": "An event-sourced memory service for AI agents, on the wire formats of two published SDKs.",
        },
        "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": security},
    }


def page(described: dict[str, Any]) -> str:
    """Return the document as an HTML page."""
    sections = []
    for path, methods in described["paths"].items():
        for method, operation in methods.items():
            sections.append(_format_section(path, method.upper(), operation))
    title = f"{described['info']['title']} {described['info']['version']}"
    return _PAGE.format(
        title=escape(title), about=escape(described["info"]["description"]), sections="\n".join(sections)
    )


def _describe_operation(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    declared_parameters = [*operation.parameters]
    declared_parameters += {"read": [_READ], "write": [_WRITE], "none": []}[operation.effect]
    path_names = _PATH_PARAMETER.findall(operation.path)
    parameters = [{"name": name, "in": "path", "required": True, "schema": _TEXT} for name in path_names]
    parameters += [
        {"name": parameter.name, "in": parameter.place, "description": parameter.about, "schema": parameter.schema}
        for parameter in declared_parameters
    ]
    description: dict[str, Any] = {
        "operationId": operation.operation_id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "parameters": parameters,
        "responses": _describe_responses(operation, schemas),
    }
    if operation.entrance != "open":
        description["security"] = [{scheme: []} for scheme in ("client", "token")]
        description["x-mnemolog-rights"] = list(operation.rights)
    if operation.media:
        content = {}
        for media, (schema, example) in operation.media.items():
            body = dict(schema)
            schemas |= _lift_refs(body.pop("$defs", {}))
            content[media] = {"schema": _lift_refs(body), "example": example}
        description["requestBody"] = {"content": content}
    elif operation.body is not None:
        body = dict(operation.body)
        schemas |= _lift_refs(body.pop("$defs", {}))
        content = {"schema": _lift_refs(body), "example": operation.example}
        description["requestBody"] = {"content": {"application/json": content}}
    elif operation.example is not None:
        form = {"schema": {"type": "object"}, "example": operation.example}
        description["requestBody"] = {"content": {"application/x-www-form-urlencoded": form}}
    return description


def _add_result(model: type, schemas: dict[str, Any]) -> str:
    """Add the schemas of a result to the components, and return its name."""
    name, components = describe_result(model)
    for title, schema in components.items():
        component = schema | ({"examples": [EXAMPLES[title]]} if title in EXAMPLES else {})
        if schemas.setdefault(title, component) != component:
            message = f"two schemas are named {title}; give one of the models another title"
            raise ValueError(message)
    return name


def _describe_responses(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    success: dict[str, Any] = {"description": _STATUS_DESCRIPTIONS[operation.status]}
    if operation.answer is not None:
        name = _add_result(operation.answer, schemas)
        success["content"] = {"application/json": {"schema": {"$ref": COMPONENTS + name}}}
    if operation.effect == "write":
        success["headers"] = _WRITE_RESPONSE_HEADERS
    is_datarobot = speaks_datarobot(operation.path)
    statuses = set(operation.errors)
    if operation.entrance != "open":
        outage_statuses = {500} if is_datarobot else {503, *({504} if operation.effect == "write" else ())}
        # A read below `/api/v2` gets 422 also for an invalid `Mnemolog-Position`; other reads get 400.
        validation_statuses = (
            {422} if operation.effect == "write" or (is_datarobot and operation.effect == "read") else set()
        )
        statuses |= {
            401,
            *([403] if operation.rights else []),
            429,
            *outage_statuses,
            *validation_statuses,
            *({400} if operation.effect == "read" and not is_datarobot else ()),
        }
    is_native = speaks_native(operation.path)
    error = {
        "schema": {
            "$ref": COMPONENTS + _add_result(Detail if is_datarobot else Problem if is_native else Error, schemas)
        }
    }
    failures = {
        str(status): {
            "description": _STATUS_DESCRIPTIONS[status],
            "content": {PROBLEM if is_native else "application/json": error},
        }
        for status in sorted(statuses)
    }
    other_successes = {
        str(status): {**success, "description": _STATUS_DESCRIPTIONS[status]} for status in operation.also
    }
    return {str(operation.status): success, **other_successes, **failures}


def _lift_refs(schema: Any) -> Any:
    """Return a schema whose references point to the document's components."""
    return replace_refs(schema, lambda ref: {"$ref": ref.replace("#/$defs/", COMPONENTS)})


def _format_section(path: str, method: str, operation: dict[str, Any]) -> str:
    lines = [
        f"<h2><code>{method} {escape(path)}</code></h2>",
        f"<p>{escape(operation['summary'])}</p>",
    ]
    if operation["parameters"]:
        rows = "".join(
            f"<tr><td><code>{escape(parameter['name'])}</code><td>{parameter['in']}"
            f"<td>{escape(parameter.get('description', ''))}"
            for parameter in operation["parameters"]
        )
        lines.append(f"<table>{rows}</table>")
    for content in operation.get("requestBody", {}).get("content", {}).values():
        example = content["example"]
        text = example if isinstance(example, str) else json.dumps(example, ensure_ascii=False, indent=2)
        lines.append(f"<pre>{escape(text)}</pre>")
    answers = ", ".join(
        f"{status} {escape(response['description'])}" for status, response in operation["responses"].items()
    )
    lines.append(f"<p class=answers>{answers}</p>")
    return "\n".join(lines)


_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{title}</title>
<style>
body {{ font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem }}
h2 {{ font-size: 1rem; margin-top: 2.5rem; border-top: 1px solid #8886; padding-top: 1rem }}
pre {{ background: #8882; padding: .75rem; overflow-x: auto }}
td {{ padding: 0 1rem 0 0; vertical-align: top }}
.answers {{ color: #888 }}
:root {{ color-scheme: light dark }}
</style>
<h1>{title}</h1>
<p>{about} The same as data: <a href="/openapi.json">openapi.json</a>.</p>
{sections}
</html>
"""
