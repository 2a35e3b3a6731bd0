"""Serve the routes of `mnemolog.api`: gather the arguments, call the use case, render its result."""

from __future__ import annotations

from typing import Any

from starlette.responses import Response

from mnemolog.api import EVENTS, ROUTES, Route
from mnemolog.domain.integrity import canonical_json
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.field_descriptions import add_descriptions
from mnemolog.gateway.model_schemas import Schema, describe_request
from mnemolog.gateway.native.streams import RESUME, STREAMS
from mnemolog.gateway.near_misses import refuse_near_misses
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import JSON, answer_no_content
from mnemolog.service.errors import invalid
from mnemolog.service.models import dump_result
from mnemolog.service.services import find_signature

_CURSORS = ("after", "before")
_JSON_TYPES = {
    "integer": "a whole number",
    "number": "a number",
    "boolean": "true or false",
    "array": "a JSON array",
    "object": 'a JSON object, such as {"topic": "ui"}',
}


def make_operation(name: str, route: Route) -> Operation:
    """Return the operation that serves a use case at a route."""
    signature = find_signature(name)
    in_path = {field for field in signature.request.model_fields if f"{{{field}}}" in route.path}
    schema = describe_request(signature.request, without=in_path)
    schema["properties"] = add_descriptions(schema["properties"])
    fields = {field: _simplify_schema(field_schema) for field, field_schema in schema["properties"].items()}
    required = schema.get("required", ())
    parameters = [
        _make_parameter(*field, required=field[0] in required) for field in fields.items() if not route.has_body
    ]
    if route.stream == EVENTS:
        parameters.append(RESUME)

    async def handle(call: Call) -> Response:
        """Merge the arguments from query, body and path, and call the use case. Conflicting values are rejected."""
        # An argument counts wherever it is sent: ignoring one could widen a list or an erasure.
        query = parsing.query(call.request)
        arguments = {field: _parse_value(query, field, fields[field]) for field in query if field in fields}
        if route.has_body or (fields and "json" in call.request.headers.get("content-type", "")):
            body = await parsing.parse_body(call)
        else:
            stray_body = await parsing.parse_stray_body(call)
            body = {field: value for field, value in stray_body.items() if field in fields or field in in_path}
            unknown = {field: [str(value)] for field, value in stray_body.items() if value and field not in body}
            refuse_near_misses(operation, unknown)
        for field in arguments.keys() & body.keys():
            if body[field] is not None and str(body[field]) != str(arguments[field]):
                detail = "is in the query and in the body, with different values; give one"
                raise invalid(detail, "query", field)
        arguments = body | arguments
        for field in in_path:
            if arguments.setdefault(field, call.request.path_params[field]) != call.request.path_params[field]:
                detail = "is given by the path; leave it out"
                raise invalid(detail, "body", field)
        if route.stream and route.stream in call.request.headers.get("accept", ""):
            return await STREAMS[route.stream](call, name, arguments)
        result = await call.services.call(call.context, name, arguments)
        if result is None:
            return answer_no_content()
        status = route.replaced if route.replaced and call.context.replaced else route.status
        return Response(dump_result(result), status, media_type=JSON)

    operation = Operation(
        method=route.method,
        path=route.path,
        operation_id=route.operation_id,
        handle=handle,
        tag=route.operation_id.partition("_")[0].capitalize(),
        summary=route.summary,
        entrance="either",
        effect="read" if route.reads or route.method == "GET" else "write",
        rights=signature.rights,
        status=route.status,
        also=(route.replaced,) if route.replaced else (),
        body=schema if route.has_body else None,
        example=route.example,
        answer=signature.result,
        parameters=tuple(parameters),
        errors=(400, *route.errors),
    )
    return operation


def _simplify_schema(schema: Schema) -> Schema:
    """Reduce a field's schema for use in a query: drop nulls, and keep only the first alternative of `anyOf`."""
    rest = {key: value for key, value in schema.items() if key != "anyOf" and value is not None}
    return _simplify_schema(schema["anyOf"][0]) | rest if "anyOf" in schema else rest


def _make_parameter(name: str, schema: Schema, *, required: bool) -> Parameter:
    plain = {key: value for key, value in schema.items() if key != "description"}
    if schema.get("type") in {"object", "array"}:
        plain = {"type": "string"}
    elif name in _CURSORS:  # A typed client must be able to pass a page's `next` as it is; it leaves out a null.
        plain = {"type": ["string", "null"]}
    return Parameter(name, schema.get("description", ""), plain, required=required)


def _parse_value(query: dict[str, list[str]], name: str, schema: Schema) -> Any:
    """Parse a query parameter into the JSON type of its schema. Raises ServiceError."""
    text = parsing.get_only_value(query, name) or ""
    kind = schema.get("type")
    if kind == "integer" and "minimum" in schema:
        return parsing.parse_int(query, name, least=schema["minimum"], most=schema.get("maximum"))
    if kind not in _JSON_TYPES:
        return text
    try:
        return canonical_json.loads(text.lower() if kind == "boolean" else text)
    except ValueError:
        detail = f"must be {_JSON_TYPES[kind]}"
        raise invalid(detail, "query", name) from None


NATIVE = tuple(make_operation(name, route) for name, route in ROUTES.items())
