"""Schemas for prompts and model replies, written so that generated types are compatible with the model SDKs.

The service's own models accept any part and any reply. Types generated from them would need a cast in both directions.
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
_PROMPT_MESSAGE: Schema = {
    "title": "PromptMessage",
    "description": (
        "A message in the format of model APIs. Only the question can have parts, and they come back as they were "
        "sent. OpenAI's parts are listed here; a question in another API's format keeps that format."
    ),
    "anyOf": [
        _describe_object(role={"const": "system"}, content=_TEXT),
        _describe_object(role={"const": "assistant"}, content=_TEXT),
        _describe_object(
            role={"const": "user"}, content={"anyOf": [_TEXT, {"type": "array", "items": {"anyOf": _PARTS}}]}
        ),
    ],
}
_DIALOGUE: Schema = {
    "description": "`messages` without the system message. Only text parts are listed here, since the packages of "
    "OpenAI, Anthropic and Vercel agree on those; a question's other parts come back as they were sent.",
    "type": "array",
    "items": {
        "anyOf": [
            _describe_object(role={"const": "assistant"}, content=_TEXT),
            _describe_object(role={"const": "user"}, content={"anyOf": [_TEXT, {"type": "array", "items": _PARTS[0]}]}),
        ]
    },
}
ANSWER: Schema = {"description": "a string, a list of parts or streamed chunks, or a model's whole message or response"}
"""This schema has no type, because TypeScript does not accept an SDK's interface as an object with arbitrary keys."""
_SYNC_FIELDS: Schema = {
    "role": {**_TEXT, "description": "user, assistant, system or tool; `developer` and `model` are also accepted"},
    "content": {"description": "an alternative to `text`: a string or a list of content parts"},
    "tool_calls": {"description": "the tool calls of an assistant message, in OpenAI's format"},
    "tool_call_id": _TEXT,
}
"""The extra fields of a message in `HeldMessages`, which is a history in a model SDK's format."""


def adapt_request(schema: Schema) -> Schema:
    """Adapt a request's schema to accept a model's reply or a history with the types of a model SDK."""
    fields = dict(schema.get("properties", {}))
    if "answer" in fields:
        return schema | {"properties": fields | {"answer": ANSWER}}
    if schema.get("title") == "HeldMessages":
        # Each SDK adds its own message fields, so allow extra properties and only require the role.
        item = {key: value for key, value in fields["messages"]["items"].items() if key != "additionalProperties"}
        item |= {"properties": item["properties"] | _SYNC_FIELDS, "required": ["role"]}
        return schema | {"properties": fields | {"messages": fields["messages"] | {"items": item}}}
    return schema


def adapt_result(title: str, schema: Schema) -> Schema:
    """Adapt a result component's schema so that a model SDK accepts the prompt in it."""
    if title == "BegunTurn":
        return schema | {"properties": schema["properties"] | {"dialogue": _DIALOGUE}}
    return _PROMPT_MESSAGE if title == "PromptMessage" else schema
