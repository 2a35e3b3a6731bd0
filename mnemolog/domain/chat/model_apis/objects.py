"""Convert model SDK objects to plain data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mnemolog.domain.chat.model_apis.finish_reasons import classify_reason, find_reason

_LANGCHAIN_ROLES = {
    "human": "user",
    "ai": "assistant",
    "AIMessageChunk": "assistant",
    "system": "system",
    "tool": "tool",
}
_LANGCHAIN_FIELDS = ("content", "name", "tool_calls", "invalid_tool_calls", "tool_call_chunks", "tool_call_id")
_JOINED_STREAMS = ("ParsedMessage", "ParsedBetaMessage", "ParsedChatCompletion")
"""The types that Anthropic's and OpenAI's stream helpers return, even for an interrupted stream."""
_MAX_DEPTH = 8
SDKS_WITH_ALIASES = ("anthropic.", "openai.")
"""These SDKs have fields such as `from_`, which must be sent as `from`."""


def dump_nested(value: Any, depth: int = 0) -> Any:
    """Return a value with each nested SDK object replaced by a dict of its fields."""
    if type(value) is str:  # Most values are strings, and the checks below are slow.
        return value

    value = dump_object(value)
    if depth < _MAX_DEPTH and isinstance(value, list | tuple):
        return [dump_nested(element, depth + 1) for element in value]
    if depth < _MAX_DEPTH and isinstance(value, Mapping):
        return {name: dump_nested(field, depth + 1) for name, field in value.items()}
    return value


def dump_object(value: Any) -> Any:
    """Convert an SDK object to a dict, adding a role to LangChain messages. Other values are unchanged."""
    if hasattr(value, "model_dump"):
        # Avoid `isinstance`, since importing pydantic would slow down client startup.
        is_pydantic = hasattr(type(value), "__pydantic_serializer__")
        value = _dump_model(value) if is_pydantic else value.model_dump(mode="json", exclude_none=True)

    if isinstance(value, Mapping) and "additional_kwargs" in value and str(value.get("type")) in _LANGCHAIN_ROLES:
        return _convert_langchain_message(value)
    return value


def is_joined_stream(reply: object) -> bool:
    """Return whether an SDK may have assembled a reply from chunks. Such replies look complete even if interrupted."""
    return _get_class_name(reply) in (*_JOINED_STREAMS, "AIMessageChunk")


def _dump_model(model: Any) -> Any:
    aliases = {"by_alias": True} if type(model).__module__.startswith(SDKS_WITH_ALIASES) else {}
    # Suppress warnings, since SDKs skip validation and compatible servers may return unexpected types.
    fields = model.model_dump(exclude_none=True, warnings=False, **aliases)
    if not isinstance(fields, dict):  # A root model may not dump to a dict.
        return fields

    if _get_class_name(model) in _JOINED_STREAMS and not find_reason(fields):
        fields["stop_reason"] = "error"
    if "role" in fields and hasattr(model, "content"):
        return {"content": None, **fields}
    return fields


def _convert_langchain_message(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a dumped LangChain message, such as `{"type": "ai", "content": "Hi"}`, to a message with a role."""
    message: dict[str, Any] = {"role": _LANGCHAIN_ROLES[str(fields["type"])]}
    for name in _LANGCHAIN_FIELDS:
        message[name] = fields.get(name)

    # Keep a normal finish reason only if it is needed to show that streamed calls or an empty reply are complete.
    reason = find_reason(fields.get("response_metadata"))
    if reason and (classify_reason(reason) or fields.get("tool_call_chunks") or not fields.get("content")):
        message["finish_reason"] = reason
    if fields.get("status") == "error":
        message["status"] = "error"
    return message


def _get_class_name(value: object) -> str:
    return type(value).__name__.partition("[")[0]
