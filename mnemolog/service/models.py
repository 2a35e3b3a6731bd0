"""The base classes and field types of requests and results. OpenAPI's native schemas are made from these models."""

from __future__ import annotations

import difflib
from collections.abc import Mapping
from typing import Annotated, Any, TypeVar, get_args

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.errors import ServiceError, field_errors

DEFAULT_AGENT = "assistant"
Timestamp = Annotated[str, Field(json_schema_extra={"format": "date-time"})]
"""A time in a result, as `domain.values.times.to_text` writes it."""
_SYNONYMS = {
    "user": ("user_id", "userid", "invoker", "invokerid", "invoker_id"),
    "agent": ("agent_id", "agentid"),
    "text": ("content", "memory"),
    "limit": ("top", "top_k", "k", "page_size"),
    "where": ("filter", "filters"),
    "after": ("cursor", "next", "offset", "page"),
}
"""What other memory services call our fields."""


class RequestModel(BaseModel):
    """The arguments of a use case. An unknown field is refused, because a misspelt one would be ignored silently."""

    model_config = ConfigDict(frozen=True, strict=True, extra="forbid", defer_build=True)


class ResultModel(BaseModel):
    """The result of a use case. All its fields are sent, also those with defaults."""

    model_config = ConfigDict(frozen=True, json_schema_serialization_defaults_required=True, defer_build=True)


R = TypeVar("R", bound=BaseModel)


def parse_request(model: type[R], arguments: Mapping[str, Any]) -> R:
    """Return the request with these arguments. Raises ServiceError with all mistakes."""
    try:
        return model.model_validate(arguments)
    except ValidationError as error:
        fields = field_errors(error, ("body",), {})
    for field in fields:
        if field["type"] == "extra_forbidden":
            *path, name = field["loc"][1:]
            field["msg"] = describe_unknown_field(str(name), _field_names(model, path))
        elif field["type"] == "model_type":  # pydantic would name our class
            field["msg"] = "must be a JSON object"
    fields.sort(key=lambda field: field["type"] != "extra_forbidden")  # it often explains the others
    raise ServiceError(Reason.INVALID, fields=fields)


def describe_unknown_field(name: str, known: list[str]) -> str:
    """Return the message for a field that does not exist, with the one that was probably meant."""
    meant = [field for field in known if name.lower() in _SYNONYMS.get(field, ())]
    meant = meant or difflib.get_close_matches(name.lower(), known, n=1)
    hint = f" (did you mean `{meant[0]}`?)" if meant else ""
    return f"there is no such field; there are {', '.join(known) or 'none'}{hint}"


def _field_names(annotation: Any, path: list[str | int]) -> list[str]:
    """Return the fields of the model that a path leads to, through lists and unions."""
    if not (isinstance(annotation, type) and issubclass(annotation, BaseModel)):
        return [name for inner in get_args(annotation) for name in _field_names(inner, path)]
    for index, step in enumerate(path):
        if isinstance(step, str) and step in annotation.model_fields:
            return _field_names(annotation.model_fields[step].annotation, path[index + 1 :])
    return list(annotation.model_fields)
