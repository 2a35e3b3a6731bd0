"""Schemas for what passes between a turn and a model, written so that generated types fit OpenAI's package.

The models of the service take any part and any reply. Types made from those would need a cast on both ways.
"""

from __future__ import annotations

from mnemolog.gateway.model_schemas import Schema

_TEXT = {"type": "string"}


def _describe_object(**fields: Schema) -> Schema:
    return {"type": "object", "properties": fields, "required": list(fields)}


def _describe_part(kind: str, value: Schema) -> Schema:
    return _describe_object(type={"const": kind}, **{kind: value})


_PARTS = [
    _describe_part("text", _TEXT),
    _describe_part("image_url", _describe_object(url=_TEXT)),
    _describe_part("input_audio", _describe_object(data=_TEXT, format={"enum": ["wav", "mp3"]})),
    _describe_part(
        "file", {"type": "object", "properties": dict.fromkeys(("file_id", "file_data", "filename"), _TEXT)}
    ),
]
PROMPT_MESSAGE: Schema = {
    "title": "PromptMessage",
    "description": "A message as model APIs take it. Only the question can have parts, and they come back as they were "
    "sent. OpenAI's parts are listed here; a question in the form of another API keeps that form.",
    "anyOf": [
        _describe_object(role={"const": "system"}, content=_TEXT),
        _describe_object(role={"const": "assistant"}, content=_TEXT),
        _describe_object(
            role={"const": "user"}, content={"anyOf": [_TEXT, {"type": "array", "items": {"anyOf": _PARTS}}]}
        ),
    ],
}
ANSWER: Schema = {"description": "a text, a list of parts or streamed pieces, or a model's whole message or response"}
"""It names no type, because TypeScript does not take an SDK's interface for an object with arbitrary keys."""
