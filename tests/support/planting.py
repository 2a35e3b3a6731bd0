"""Requests that are generated from the schemas of routes, commands and tools, with a marker in one field at a time."""

import asyncio
import json
import re
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.gateway.app import operations
from mnemolog.gateway.mcp import tools

PLANTED_TEXT, PLANTED_ID = "<text>", "<id>"
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_TEXT = {"type": "string"}
_ID = {"type": "string", "maxLength": 128}
_WANTED = {"parts", "lifecycle_strategies", "lifecycleStrategies", "content", "text", "body"}
"""Optional fields that must be set for a request to be valid or to trigger a worker."""


class Form(NamedTuple):
    """A route, a command on `/commands`, or a tool on `/mcp`. Its `schema` has the parts `path`, `query` and `body`."""

    name: str
    group: str
    method: str
    path: str
    schema: dict[str, Any]
    example: dict[str, Any]
    writes: bool = True
    rights: tuple[str, ...] = ()

    def format_request(self, document, event_id):
        """Return the method, the URL and the body for a document of the schema."""
        url = self.path.format_map({name: quote(str(value), safe="") for name, value in document["path"].items()})
        body = document.get("body")
        if self.name in COMMANDS:
            body = {"specversion": "1.0", "id": event_id, "source": "test", "type": self.name, "data": body}
        if self.group == "tools":
            call = {"name": self.name, "arguments": body}
            body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
        return self.method, f"{url}?{urlencode(document['query'], doseq=True)}", body


def list_forms():
    """Return a form for each command, for each tool of MCP, and for each other route that takes a credential."""
    forms = []
    for name, kind in COMMANDS.items():
        schema = _join_schemas("", (), kind.model_json_schema())
        rights = ("person", "program") if kind.SENDER == "agent" else (kind.SENDER,)
        forms.append(Form(name, "commands", "POST", "/commands", schema, {}, rights=rights))
    for tool in asyncio.run(tools.server(find_caller=None).list_tools()):
        schema = _join_schemas("", (), tool.input_schema)
        forms.append(Form(tool.name, "tools", "POST", "/mcp", schema, {}, writes=not tool.annotations.read_only_hint))
    for route in operations():
        if route.entrance != "open" and route.path != "/commands":
            is_free_form = route.body is not None and "properties" not in route.body
            body = {"const": route.example} if is_free_form else route.body
            schema = _join_schemas(route.path, route.parameters, body)
            group = route.operation_id.partition("_")[0]
            where = route.method, route.path
            example = route.example or {}
            forms.append(
                Form(route.operation_id, group, *where, schema, example, route.effect == "write", route.rights)
            )
    return forms


def _join_schemas(path, parameters, body):
    in_path = {name: _TEXT if name in {"user", "name"} else _ID for name in re.findall(r"{(\w+)}", path)}
    in_query = {parameter.name: parameter.schema for parameter in parameters if parameter.place == "query"}
    parts = {
        "path": {"properties": in_path, "required": [*in_path]},
        "query": {"properties": in_query, "required": [one.name for one in parameters if one.required]},
        **({"body": body} if body else {}),
    }
    return {"properties": parts, "required": [*parts], "$defs": (body or {}).get("$defs", {})}


class Documents:
    """Generates request documents. Fields without a marker use the caller's `own` value, or the example value."""

    def __init__(self, form, own):
        self._schema = form.schema
        self._values = form.example | own
        self._wanted = _WANTED | form.example.keys()

    def list_planted(self):
        """Return one document per text field, with a marker in it, and then one per choice of the other fields."""
        documents = [json.dumps(document) for document in self._plant(self._schema)]
        return sorted(documents, key=lambda text: PLANTED_TEXT not in text and PLANTED_ID not in text)

    def make(self, node=None, name=""):
        """Return a valid document without a marker."""
        variant = next(self._list_variants(node or self._schema))
        is_part = node is None or node is self._schema["properties"].get(name)
        if name in self._values and not is_part and variant.get("type") != "boolean":
            return self._values[name]
        if "properties" in variant:
            wanted = {*variant.get("required", ()), *(() if name == "query" else self._wanted)}
            return {
                field: self.make(member, field) for field, member in variant["properties"].items() if field in wanted
            }
        if variant.get("type") == "array":
            return [self.make(_get_item(variant))] if variant.get("maxItems") != 0 else []
        by_type = {"integer": max(1, variant.get("minimum", 1)), "boolean": True, "object": {}}
        return variant.get("const") or variant.get("enum", [by_type.get(variant.get("type"), "tomatoes")])[0]

    def _plant(self, node, name=""):
        for variant in self._list_variants(node):
            if "properties" in variant:
                base = self.make(node if "properties" in node else variant, name)
                for field, member in variant["properties"].items():
                    yield from (base | {field: value} for value in self._plant(member, field))
            elif variant.get("type") == "array" and variant.get("maxItems") != 0:
                yield from ([value] for value in self._plant(_get_item(variant)))
            elif "enum" in variant:
                yield from variant["enum"]
            elif variant.get("type") == "string" and "const" not in variant:
                yield PLANTED_ID if "pattern" in variant or variant.get("maxLength") == 128 else PLANTED_TEXT

    def _list_variants(self, node):
        if "$ref" in node:
            yield from self._list_variants(self._schema["$defs"][node["$ref"].rpartition("/")[2]])
        elif members := node.get("anyOf") or node.get("oneOf"):
            yield from (variant for member in members for variant in self._list_variants(member))
        elif node.get("type") != "null":
            yield node


def _get_item(array):
    return array.get("items") or array.get("prefixItems", [_TEXT])[0]


def plant_in_leaves(value):
    """Yield one copy of a JSON value per string, with that string replaced by a marker."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from (value | {name: planted} for planted in plant_in_leaves(member))
    elif isinstance(value, list):
        for index, member in enumerate(value):
            yield from ([*value[:index], planted, *value[index + 1 :]] for planted in plant_in_leaves(member))
    elif isinstance(value, str):
        yield PLANTED_ID if UUID.fullmatch(value) else PLANTED_TEXT
