"""The `/docs` page: the OpenAPI document as HTML, with an index and all request and response fields.

The page loads no scripts or fonts.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from html import escape
from typing import Any, NamedTuple

from mnemolog.gateway.model_schemas import COMPONENTS, Schema

_FIRST_TAGS = ("Memories", "Conversations", "People", "Audit")
"""The sections that come first, are linked in the navigation bar, and start expanded in the index."""
_LIMITS = {
    "minimum": "at least {:,}",
    "maximum": "at most {:,}",
    "maxLength": "at most {:,} characters",
    "maxItems": "at most {:,} items",
}
"""How to describe each JSON Schema keyword that limits a value."""


class _Route(NamedTuple):
    name: str
    operation: dict[str, Any]


def render_page(document: dict[str, Any]) -> str:
    """Render an OpenAPI document as an HTML page."""
    routes_by_tag: dict[str, list[_Route]] = defaultdict(list, {tag: [] for tag in _FIRST_TAGS})
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            routes_by_tag[operation["tags"][0]].append(_Route(f"{method.upper()} {path}", operation))

    schemas = document["components"]["schemas"]
    sections = []
    for tag, routes in routes_by_tag.items():
        heading = f'<h2 id="{escape(tag.replace(" ", "-"))}">{escape(tag)}</h2>'
        sections.append(heading + "\n".join(_render_route(route, schemas) for route in routes))
    sections.append('<h2 id="Types">Types</h2>')
    sections += [_render_named_type(name, schemas[name]) for name in sorted(schemas)]

    return _PAGE.format(
        title=escape(f"{document['info']['title']} {document['info']['version']}"),
        about=_render_paragraphs(document["info"]["description"]),
        tags=" ".join(f'<a href="#{escape(tag)}">{escape(tag)}</a>' for tag in (*_FIRST_TAGS, "Types")),
        index="\n".join(_render_index(tag, routes) for tag, routes in routes_by_tag.items()),
        sections="\n".join(sections),
    )


def _render_index(tag: str, routes: list[_Route]) -> str:
    rows = "".join(
        f'<tr><td><a href="#{operation["operationId"]}"><code>{escape(name)}</code></a>'
        f"<td>{_render_text(operation['summary'])}"
        for name, operation in routes
    )
    opening = "<details open>" if tag in _FIRST_TAGS else "<details>"
    return f"{opening}<summary>{escape(tag)}</summary><table>{rows}</table></details>"


def _render_route(route: _Route, schemas: dict[str, Schema]) -> str:
    name, operation = route
    parts = [f"<h3><code>{escape(name)}</code></h3>", f"<p>{_render_text(operation['summary'])}</p>"]
    if rights := operation.get("x-mnemolog-rights"):
        parts.append(f"<p class=quiet>Needs the right {' or '.join(f'<code>{right}</code>' for right in rights)}.</p>")
    if description := operation.get("description"):
        parts += map(_render_block, description.strip().split("\n\n"))

    if operation["parameters"]:
        parts += ["<h4>Parameters</h4>", _render_table(map(_render_parameter, operation["parameters"]))]
    for media, content in operation.get("requestBody", {}).get("content", {}).items():
        parts += [f"<h4>Body <span class=quiet>{escape(media)}</span></h4>", _render_schema(content["schema"])]
        parts.append(_render_example(content["example"]))
    parts += _render_answers(operation["responses"], schemas)
    return f'<section id="{operation["operationId"]}">{"".join(parts)}</section>'


def _render_answers(responses: dict[str, Any], schemas: dict[str, Schema]) -> Iterator[str]:
    """Yield the HTML for a route's success and error responses. All statuses in each group share one schema."""
    for heading, is_success in (("Answer", True), ("Refusals", False)):
        group = {status: response for status, response in responses.items() if status.startswith("2") == is_success}
        if not group:
            continue

        yield f"<h4>{heading}</h4><p class=quiet>"
        yield " · ".join(
            f"<b>{status}</b> {_render_text(response['description'])}" for status, response in group.items()
        )
        yield "</p>"

        for content in next(iter(group.values())).get("content", {}).values():
            schema = content["schema"]
            yield (
                _render_schema(schemas[_get_name(schema)])
                if is_success
                else f"<p>The body is {_render_type(schema)}.</p>"
            )


def _render_named_type(name: str, schema: Schema) -> str:
    return f'<section id="type-{escape(name)}"><h3>{escape(name)}</h3>{_render_schema(schema)}</section>'


def _render_schema(schema: Schema) -> str:
    rows = list(_list_fields(schema))
    fields = _render_table(rows) if rows else f"<p>{_render_type(schema)}</p>"
    examples = "".join(map(_render_example, schema.get("examples", ())))
    return _render_paragraphs(schema.get("description", "")) + fields + examples


def _list_fields(schema: Schema, prefix: str = "") -> Iterator[str]:
    """Yield a row for each field, and for the fields of unnamed objects within it, such as `messages[].role`."""
    required = schema.get("required", ())
    for name, field in sorted(schema.get("properties", {}).items(), key=lambda pair: pair[0] not in required):
        yield _render_field(prefix + name, field, ["required"] if name in required else [])
        yield from _list_fields(field, f"{prefix}{name}.")
    for alternative in _list_alternatives(schema):
        yield from _list_fields(alternative, prefix)
    if isinstance(items := schema.get("items"), dict):
        yield from _list_fields(items, f"{prefix.removesuffix('.')}[].")


def _render_parameter(parameter: dict[str, Any]) -> str:
    remarks = [f"in the {parameter['in']}", *(["required"] if parameter.get("required") else [])]
    return _render_field(
        parameter["name"], {**parameter["schema"], "description": parameter.get("description")}, remarks
    )


def _render_field(name: str, schema: Schema, remarks: list[str]) -> str:
    forms = [schema, *_list_alternatives(schema)]
    limits = [text.format(form[keyword]) for form in forms for keyword, text in _LIMITS.items() if keyword in form]
    default = [f"default {json.dumps(schema['default'], ensure_ascii=False)}"] if "default" in schema else []

    # Use the first description that we find on the field, its alternatives or its array items.
    described = [*forms, *(form["items"] for form in forms if isinstance(form.get("items"), dict))]
    description = next((form["description"] for form in described if form.get("description")), "")
    return (
        f"<tr><td><code>{escape(name)}</code><td>{_render_type(schema)}<td>{_render_text(description)} "
        f"<div class=quiet>{escape(', '.join([*remarks, *default, *limits]))}</div>"
    )


def _render_type(schema: Schema) -> str:
    """Render a type as HTML, such as `array of (string | null)`. A named type links to its section."""
    if "$ref" in schema:
        name = escape(_get_name(schema))
        return f'<a href="#type-{name}">{name}</a>'
    if values := schema.get("enum") or ([schema["const"]] if "const" in schema else None):
        return " | ".join(f"<code>{escape(json.dumps(value))}</code>" for value in values)
    if alternatives := _list_alternatives(schema):
        return " | ".join(dict.fromkeys(map(_render_type, alternatives)))
    if schema.get("type") == "array" and schema.get("items"):
        item = _render_type(schema["items"])
        return f"array of ({item})" if " | " in item else f"array of {item}"
    kind = schema.get("format") or schema.get("type", "any")
    return escape(kind if isinstance(kind, str) else " | ".join(kind))


def _list_alternatives(schema: Schema) -> list[Schema]:
    return [*schema.get("anyOf", ()), *schema.get("oneOf", ())]


def _get_name(reference: Schema) -> str:
    return str(reference["$ref"]).removeprefix(COMPONENTS)


def _render_table(rows: Iterable[str]) -> str:
    """Return a table without duplicate rows, which arise when a schema's alternatives share a field."""
    return f"<table class=fields>{''.join(dict.fromkeys(rows))}</table>"


def _render_example(example: object) -> str:
    if example is None:
        return ""
    text = example if isinstance(example, str) else json.dumps(example, ensure_ascii=False, indent=2)
    return f"<pre>{escape(text)}</pre>"


def _render_paragraphs(text: str) -> str:
    return "".join(f"<p>{_render_text(paragraph)}</p>" for paragraph in text.split("\n\n") if paragraph)


def _render_block(block: str) -> str:
    if not block.startswith("- "):
        return f"<p>{_render_text(block)}</p>"

    items = block.removeprefix("- ").split("\n- ")
    return f"<ul>{''.join(f'<li>{_render_text(item)}' for item in items)}</ul>"


def _render_text(text: str) -> str:
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{title}</title>
<style>
:root {{ color-scheme: light dark; scroll-padding-top: 3.5rem }}
body {{ font: 15px/1.5 system-ui, sans-serif; max-width: 62rem; margin: 0 auto 4rem; padding: 0 1rem }}
nav {{ position: sticky; top: 0; background: Canvas; padding: .6rem 0; white-space: nowrap; overflow-x: auto }}
nav a {{ margin-right: .75rem }}
a {{ text-decoration: none }}
h2 {{ margin-top: 3rem }}
h3 {{ border-top: 2px solid #8886; padding-top: 1rem; margin: 2.5rem 0 0 }}
h4 {{ margin: 1.25rem 0 .25rem }}
p {{ margin: .5rem 0 }}
summary {{ cursor: pointer; font-weight: 600; margin-top: .5rem }}
pre {{ background: #8882; padding: .75rem; overflow-x: auto }}
table {{ width: 100%; table-layout: fixed; border-collapse: collapse }}
h3, td {{ overflow-wrap: anywhere }}
td {{ padding: .2rem 1rem .2rem 0; vertical-align: top; border-top: 1px solid #8883 }}
details td:first-child {{ width: 40% }}
.fields td:not(:last-child) {{ width: 22% }}
.quiet {{ color: color-mix(in srgb, CanvasText 65%, Canvas); font-weight: normal }}
@media (max-width: 40rem) {{
  tr, td {{ display: block; width: auto !important }}
  td + td {{ border: 0; padding-top: 0 }}
}}
</style>
<nav><a href="#Index">Index</a> {tags}</nav>
<h1>{title}</h1>
{about}
<p>This page is made from <a href="openapi.json">openapi.json</a>, from which tools generate clients.</p>
<h2 id="Index">Index</h2>
{index}
{sections}
</html>
"""
