"""Convert an agent's messages for a turn to the format that `finish` and `add_results` store.

Errors never quote a message, because they may end up in a dead letter, which outlives an erasure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import filterfalse, groupby
from typing import Any

from mnemolog.domain.chat.model_apis.calls import get_id, is_approval, is_denied, is_result, unwrap
from mnemolog.domain.chat.model_apis.messages import convert_message, convert_reply
from mnemolog.domain.chat.model_apis.objects import dump_object
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, read_outcome
from mnemolog.domain.chat.model_apis.results import format_result
from mnemolog.domain.values.schema import Json

_REPLY_ROLES = ("assistant", "model")
_OTHER_ROLES = ("user", "tool", "system", "developer")
_PLAIN_FORMS = (("role", "text"), ("role", "content"))


def group_replies(messages: Sequence[Any]) -> Iterator[tuple[int, Any]]:
    """Yield each message with its index, grouping the output items of one response into a single reply.

    In OpenAI's Responses API, a reply's reasoning, text and calls are separate history items.
    """
    for is_output, run in groupby(enumerate(map(dump_object, messages)), lambda pair: _is_output_item(pair[1])):
        numbered = list(run)
        # Merge the items only if they include a tool call or reasoning. Plain messages remain separate replies.
        if is_output and not all("role" in item for _, item in numbered):
            yield numbered[0][0], [item for _, item in numbered]
        else:
            yield from numbered


def convert_sent(sent: object) -> list[Json]:
    """Convert a sent message to our format. Several tool results become separate messages. Raises ValueError.

    `sent` is an element from `group_replies`. Approvals are not stored, so they give an empty list.
    """
    if isinstance(sent, list):
        return [convert_reply(sent)]
    if not isinstance(sent, dict) or not sent:
        detail = 'must be an object like {"role": "user", "text": "…"}'
        raise ValueError(detail)

    role = sent.get("role")
    if (text := _find_plain_speech(sent)) is not None:
        return [{"role": role, "text": text}]
    if is_approval(sent):
        return _convert_denials([sent])
    if role is None and is_result(unwrap(sent)):
        return [_convert_result(unwrap(sent))]

    if role in _REPLY_ROLES or (role is None and _is_response(sent)):
        reply = convert_reply(sent)
        return [reply if sent.get("given") is None else {**reply, "given": sent["given"]}]

    if role not in _OTHER_ROLES:
        detail = "needs a `role` in lower case: user, assistant or tool"
        raise ValueError(detail)
    return _convert_input(sent)


def _find_plain_speech(sent: Json) -> str | None:
    """Return a message's text if it needs no conversion, which is a fast path for plain messages.

    The text must start with a letter or digit, which rules out a leading reasoning tag.
    """
    if tuple(sent) not in _PLAIN_FORMS or sent["role"] not in ("user", "assistant"):
        return None
    text = sent.get("text", sent.get("content"))
    return text if type(text) is str and text[:1].isalnum() else None


def _is_response(sent: Json) -> bool:
    """Distinguish a whole model response, which has no top-level text, from a message that lacks a role."""
    return not any(isinstance(sent.get(name), str | list) for name in ("text", "content", "parts"))


def _is_output_item(item: object) -> bool:
    """Return whether an item is model output in OpenAI's Responses API, such as `{"type": "function_call", …}`."""
    if not isinstance(item, dict) or not isinstance(kind := item.get("type"), str):
        return False
    if "role" in item:
        return kind == "message" and item["role"] == "assistant"
    return kind == "reasoning" or not (is_result(item) or is_approval(item) or "content" in item or "text" in item)


def _convert_input(sent: Json) -> list[Json]:
    """Convert a message that is not from the model. Some APIs send tool results and approvals as its parts.

    - Anthropic: `{"role": "user", "content": [{"type": "tool_result", "tool_use_id": "t1", "content": "Paid."}]}`
    - Gemini: `{"role": "user", "parts": [{"function_response": {"name": "refund", "response": {…}}}]}`
    - Vercel: `{"role": "tool", "content": [{"type": "tool-approval-response", "approved": false, …}]}`
    """
    fields = _normalize_fields(sent)
    content = fields.get("content", fields.get("text"))
    all_parts = [*map(unwrap, content)] if isinstance(content, list) else []

    denials = _convert_denials(all_parts)
    parts = [*filterfalse(is_approval, all_parts)]
    if all_parts and not parts:
        return denials

    # If the message itself references a call, its parts are just the tool's return value.
    names_call = "tool_call_id" in fields or "tool_name" in fields
    if not names_call and any(map(is_result, parts)):
        if not all(map(is_result, parts)):
            detail = "has results beside other parts; send the results alone"
            raise ValueError(detail)
        return [*denials, *map(_convert_result, parts)]

    if fields["role"] == "tool":
        return [_convert_tool_message(fields, parts)]
    return [convert_message(fields)]


def _normalize_fields(sent: Json) -> Json:
    """Drop null fields, and rename Gemini's `parts` to `content`."""
    fields = {name: value for name, value in sent.items() if value is not None}
    if "parts" in fields and "content" not in fields:
        fields["content"] = fields.pop("parts")
    return fields


def _convert_tool_message(fields: Json, parts: Sequence[Mapping[str, Any]]) -> Json:
    """Convert a message with one result. Text parts are joined, and any other value becomes JSON."""
    text_field = "content" if "content" in fields else "text"
    has_only_text_parts = bool(parts) and all(part.get("type") == "text" for part in parts)
    if text_field in fields and not has_only_text_parts:
        fields = {**fields, text_field: format_result(fields[text_field])}

    converted: Json = convert_message(fields)
    if isinstance(converted.get("text"), str):
        converted["text"] = format_result(converted["text"])  # Strip any Base64 media that remains in the joined text.
    return converted


def _convert_denials(parts: Sequence[Mapping[str, Any]]) -> list[Json]:
    """Convert any denials in `parts` to a tool message. Approvals are skipped, since their calls stay open."""
    denials = [part for part in parts if is_approval(part) and is_denied(part)]
    return [convert_message({"role": "tool", "content": denials})] if denials else []


def _convert_result(result: Mapping[str, Any]) -> Json:
    """Convert one result to a tool message that references its call by id, or else by tool name."""
    if "approval_request_id" in result:  # Treat the response to an OpenAI approval request as a tool result.
        decision = {name: result[name] for name in ("approve", "reason") if name in result}
        result = {"call_id": result["approval_request_id"], "output": decision}

    call_id = get_id(result)
    link = {"tool_call_id": call_id} if call_id else {"tool_name": result.get("name")}
    text, failure = read_outcome(result)
    metadata = {**link, FAILURE: failure} if failure else link
    message: Json = convert_message({"role": "tool", "text": format_result(text), "metadata": metadata})
    return message
