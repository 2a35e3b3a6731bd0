"""Determine why a reply ended, for any API. An unknown or missing reason counts as a normal end."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Literal

Ending = Literal["cut", "refused", "paused", "failed"]
UNFINISHED = "mnemolog.unfinished"
"""Marks a reply that is not a complete answer, so its tool calls must not run. The value is the reply's `Ending`."""

# The finish reasons used by OpenAI, Anthropic, Google, Mistral, Bedrock, Cohere, Vercel and compatible servers.
_REASONS: Mapping[Ending, tuple[str, ...]] = {
    "cut": (
        *("length", "max_tokens", "model_length", "model_context_window_exceeded", "incomplete", "continuation"),
        *("error_limit", "requires_continuation"),
    ),
    "refused": (
        *("content_filter", "content_filtered", "refusal", "guardrail_intervened"),
        *("safety", "recitation", "blocklist", "prohibited_content", "spii", "language", "model_armor", "error_toxic"),
        *("image_safety", "image_prohibited_content", "image_recitation", "no_image"),
    ),
    "paused": ("pause_turn", "compaction"),
    "failed": (
        *("error", "abort", "failed", "cancelled", "timeout", "server_timeout", "insufficient_system_resource"),
        *("malformed_function_call", "malformed_tool_use", "malformed_model_output", "malformed_response"),
        *("unexpected_tool_call", "too_many_tool_calls", "missing_thought_signature", "schema_enforcement_failed"),
        *("escalation", "pup_limited_disabled", "budget_exceeded", "image_other"),
        "OTHER",  # Gemini's failure reason, not to be confused with Vercel's lowercase "other".
    ),
}
_ENDINGS = {reason: ending for ending, reasons in _REASONS.items() for reason in reasons}
_NO_REASONS = ("other", "unknown", "FINISH_REASON_UNSPECIFIED")
"""Default finish reasons to ignore, because clients set them even if a stream was interrupted."""
_RUNNING = ("queued", "in_progress")
_REASON_FIELDS = ("finish_reason", "finishReason", "stop_reason", "stopReason", "done_reason")
"""The first field found is used, because vLLM has both `finish_reason` and an unrelated `stop_reason`."""
_RELAYED_REASON_PATHS = (
    ("native_finish_reason",),  # OpenRouter uses this path, and LiteLLM uses the others.
    ("provider_specific_fields", "native_finish_reason"),
    ("message", "provider_specific_fields", "native_finish_reason"),
    ("message", "provider_specific_fields", "stop_reason"),
    ("delta", "provider_specific_fields", "native_finish_reason"),
    ("delta", "provider_specific_fields", "stop_reason"),
)
"""Where relays put the provider's original reason, as in `{"native_finish_reason": "MALFORMED_RESPONSE"}`."""
# The nested fields that may contain a finish reason. The code calls a reply or any of these fields an *envelope*.
_WRAPPERS = (
    *("choices", "candidates", "chunk", "data", "delta", "message", "messageStop"),
    *("response", "interaction", "response_metadata"),
)
_MAX_DEPTH = 5


def classify_reason(reason: object) -> Ending | None:
    """Classify a provider's finish reason, or return None for a normal end. Gemini appends a cause to its reason."""
    spelling = _spell_reason(reason)
    name = spelling.lower().replace("-", "_")
    if name.startswith("content_filter"):
        return "refused"
    return _ENDINGS.get(spelling) or _ENDINGS.get(name)


def classify_ending(reply: Any) -> Ending | None:
    """Return why a reply or stream ended early, or None if it ended normally. The last finish reason is used."""
    return classify_reason(find_reason(reply))


def find_reason(reply: Any) -> object:
    """Return the last finish reason in a reply or stream, or None."""
    return next(_iterate_reasons(reply, 0), None)


def has_reason(reply: Any) -> bool:
    """Return whether a response or its stream has a finish reason."""
    return _spell_reason(find_reason(reply)) not in ("", *_NO_REASONS)


def is_failure(reason: object) -> bool:
    """Return whether the provider failed before finishing the answer."""
    return classify_reason(reason) == "failed"


def is_refusal(reason: object) -> bool:
    """Return whether a filter blocked the answer."""
    return classify_reason(reason) == "refused"


def _spell_reason(reason: object) -> str:
    """Convert a finish reason to a string. If Vercel's SDK does not recognise it, use the provider's original."""
    if isinstance(reason, Mapping):
        unified = reason.get("unified")
        reason = reason.get("raw") if unified in _NO_REASONS else unified
    reason = getattr(reason, "value", reason)
    return reason if isinstance(reason, str) else ""


def _iterate_reasons(envelope: Any, depth: int) -> Iterator[object]:
    """Yield the finish reasons in a reply, last first. Anything inside a tool call is ignored."""
    if depth > _MAX_DEPTH:
        return
    if isinstance(envelope, list | tuple):
        for element in reversed(envelope):
            yield from _iterate_reasons(element, depth + 1)
    if not isinstance(envelope, Mapping) or _is_further_choice(envelope):
        return

    if reason := _read_reason(envelope, is_nested=depth > 0):
        yield reason
    match envelope:
        # A serialised Vercel SDK result only includes the reason in its last step.
        case {"steps": [*_, {"finishReason": _} as step]}:
            yield from _iterate_reasons(step, depth + 1)
        case _:
            pass
    if not str(envelope.get("type")).startswith(("tool", "data-")):
        for name in filter(envelope.get, _WRAPPERS):
            yield from _iterate_reasons(envelope[name], depth + 1)


def _read_reason(envelope: Mapping[str, Any], *, is_nested: bool) -> object:
    """Return the finish reason in an object's own fields, or None."""
    if reason := _read_relayed_reason(envelope):
        return reason
    for name in _REASON_FIELDS:
        if reason := envelope.get(name):
            # Vercel's SDK: {"finishReason": "other", "rawFinishReason": "pause_turn"}
            return (envelope.get("rawFinishReason") or reason) if reason in _NO_REASONS else reason

    # A Chat Completions stream may end with a chunk that contains only an error.
    kind = envelope.get("type")
    is_chunk = "choices" in envelope or (is_nested and kind is None)
    if kind in ("error", "abort") or (is_chunk and envelope.get("error")):
        return "error"
    return _infer_reason(envelope, is_nested=is_nested)


def _read_relayed_reason(choice: Mapping[str, Any]) -> object:
    """Return the provider's original finish reason, if a relay replaced it and it indicates an early end."""
    if not choice.get("finish_reason"):
        return None
    for path in _RELAYED_REASON_PATHS:
        value: Any = choice
        for name in path:
            value = value.get(name) if isinstance(value, Mapping) else None
        if value and classify_reason(value):
            return value
    return None


def _infer_reason(envelope: Mapping[str, Any], *, is_nested: bool) -> object:
    """Infer a finish reason for OpenAI's Responses and Google's Interactions APIs, which report a status instead."""
    match envelope:
        case {"incomplete_details": {"reason": "content_filter"}}:
            return "content_filter"
        case {"object": "response" | "interaction"} | {"incomplete_details": _} | {"steps": _} | {"interaction_id": _}:
            return _read_status(envelope, is_nested=is_nested)
        case {"interaction": {} as interaction}:
            return _read_status(interaction, is_nested=True)
        case {"type": "function_call" | "custom_tool_call", "status": "incomplete"}:
            return "incomplete"
        case _:
            return None


def _read_status(response: Mapping[str, Any], *, is_nested: bool) -> object:
    """Convert a response's status to a reason, ignoring the running status that every stream starts with."""
    status = response.get("status")
    if status in _RUNNING:
        return None if is_nested else "failed"
    return status


def _is_further_choice(envelope: Mapping[str, Any]) -> bool:
    """Return whether this is a response's second or later choice. Only the first is stored."""
    return bool(envelope.get("index")) and ("finish_reason" in envelope or "finishReason" in envelope)
