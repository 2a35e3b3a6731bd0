"""JSON schemas for the use cases' request and result models."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cache
from typing import Any

from pydantic import BaseModel, TypeAdapter
from pydantic.json_schema import GenerateJsonSchema
from pydantic_core.core_schema import TaggedUnionSchema, WithDefaultSchema

Schema = dict[str, Any]
COMPONENTS = "#/components/schemas/"


class _Generator(GenerateJsonSchema):
    def field_title_should_be_set(self, schema: object) -> bool:
        """Omit field titles, because code generators would create a type for each titled field."""
        del schema
        return False

    def default_schema(self, schema: WithDefaultSchema) -> Schema:
        """Omit a default of null, because some code generators treat a field with a default as required."""
        return {
            key: value for key, value in super().default_schema(schema).items() if (key, value) != ("default", None)
        }

    def tagged_union_schema(self, schema: TaggedUnionSchema) -> Schema:
        """Omit the discriminator, because it refers to definitions that are inlined or renamed."""
        return {key: value for key, value in super().tagged_union_schema(schema).items() if key != "discriminator"}


def describe_request(model: type[BaseModel], without: Collection[str] = ()) -> Schema:
    """Return the schema of a request, with nested models inlined and the fields in `without` omitted."""
    schema = model.model_json_schema(ref_template="{model}", schema_generator=_Generator)
    definitions = schema.pop("$defs", {})

    def inline(name: str) -> Any:
        return replace_refs(definitions[name], inline)

    schema["properties"] = {
        name: replace_refs(field, inline) for name, field in schema["properties"].items() if name not in without
    }
    required = [name for name in schema.pop("required", ()) if name not in without]
    return schema | ({"required": required} if required else {})


@cache
def describe_result(model: type) -> tuple[str, dict[str, Schema]]:
    """Return the name of a result's schema, and its components. Models are named by their titles."""
    schema = TypeAdapter[Any](model).json_schema(
        ref_template="{model}", schema_generator=_Generator, mode="serialization"
    )

    # pydantic keys nested models by class name. Add the top-level model under "", then rename them all by title.
    definitions = schema.pop("$defs", {}) | {"": schema}
    titles = {name: definition.get("title", name) for name, definition in definitions.items()}
    renamed = replace_refs(definitions, lambda name: {"$ref": COMPONENTS + titles[name]})
    return schema["title"], {titles[name]: definition for name, definition in renamed.items()}


def replace_refs(schema: Any, resolve: Callable[[str], Schema]) -> Any:
    """Return a copy of a schema with each `$ref` replaced by the result of `resolve`."""
    if isinstance(schema, list):
        return [replace_refs(item, resolve) for item in schema]
    if not isinstance(schema, dict):
        return schema
    rest = {key: replace_refs(value, resolve) for key, value in schema.items() if key != "$ref"}
    return resolve(schema["$ref"]) | rest if "$ref" in schema else rest
