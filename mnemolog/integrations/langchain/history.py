"""Convert a thread's messages for storage, and mask those that were undone or erased.

A *step* is a reply that calls tools, or a tool's result. A message is *gone* if it was undone or erased.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial
from typing import Any

from langchain_core.messages import AIMessage, AnyMessage, BaseMessage, HumanMessage, ToolMessage

from mnemolog.client.model_objects import log_unwritable
from mnemolog.domain.chat.look_alikes import restore_blocks
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, read_result
from mnemolog.domain.chat.model_apis.results import format_result
from mnemolog.domain.chat.refs import REF
from mnemolog.integrations._matching import match_texts
from mnemolog.integrations._shared import describe_call, fit_text, make_ref
from mnemolog.integrations.langchain.prompts import find_last_reply, is_question, is_spoken
from mnemolog.integrations.langchain.search import is_placeholder

_HIDDEN = "[…]"
_COMPARED_STEP_CHARACTERS = 2_000


def is_step(message: object) -> bool:
    """Return whether a message calls a tool, or is a tool's result."""
    return isinstance(message, ToolMessage) or (isinstance(message, AIMessage) and bool(message.tool_calls))


def list_unanswered(chat: Sequence[BaseMessage]) -> list[BaseMessage]:
    """Return the user's messages after the model's last reply."""
    return [message for message in chat[find_last_reply(chat) + 1 :] if is_question(message)]


def list_last_steps(chat: Sequence[BaseMessage]) -> list[BaseMessage]:
    """If the model's last reply calls tools, return that reply and the tool results."""
    start = find_last_reply(chat)
    if start < 0 or not is_step(chat[start]):
        return []
    return [message for message in chat[start:] if is_step(message)]


def describe_for_sync(message: BaseMessage, *, is_new: bool) -> dict[str, Any]:
    """Convert a message to the format used by `Conversation.sync`."""
    entry = _describe(message)
    if not is_spoken(message):
        entry["text"] = entry["text"][:_COMPARED_STEP_CHARACTERS]
    if isinstance(message, AIMessage) and message.tool_calls:
        entry["tool_calls"] = [describe_call(call["id"], call["name"], {}) for call in message.tool_calls]
    return entry | {"ref": make_ref(message.id or ""), "is_new": is_new}


def describe_steps(steps: Sequence[BaseMessage], received: Sequence[BaseMessage]) -> list[dict[str, Any]]:
    """Convert tool calls and results for storage, using the versions that the model `received`.

    For the search tool, we store the placeholder rather than the results.
    """
    received_by_key = {_get_step_key(step): step for step in list_last_steps(received)}
    entries = []
    for step in steps:
        received_step = received_by_key.get(_get_step_key(step))
        if not step.id or received_step is None:
            continue

        entry = _describe(step if is_placeholder(step) else received_step)
        entry["metadata"] = {REF: make_ref(step.id)}
        if isinstance(step, ToolMessage) and step.status == "error":
            entry["metadata"][FAILURE] = "failed"
        if isinstance(received_step, AIMessage):
            calls = received_step.tool_calls
            entry["tool_calls"] = [describe_call(call["id"], call["name"], call["args"]) for call in calls]
        entries.append(entry)
    return entries


def hide_gone(
    messages: Sequence[AnyMessage], chat: Sequence[BaseMessage], gone_ids: Container[str]
) -> list[AnyMessage]:
    """Replace undone or erased messages with placeholders. `messages` is `chat` after middleware has processed it."""
    places = {place for place, message in enumerate(messages) if message.id in gone_ids}
    if gone_places := {place for place, message in enumerate(chat) if message.id in gone_ids}:
        places |= _find_rebuilt_copies(messages, chat, gone_places)
    return [_hide(message) if place in places else message for place, message in enumerate(messages)]


def _find_rebuilt_copies(messages: Sequence[AnyMessage], chat: Sequence[BaseMessage], originals: set[int]) -> set[int]:
    chat_ids = {message.id for message in chat}
    rebuilt = {place for place, message in enumerate(messages) if message.id not in chat_ids}
    if not rebuilt:
        return set()

    matches = match_texts([message.text for message in chat], [message.text for message in messages])
    matched = {matches[place] for place in originals if place in matches}

    # Also match by exact text. Skip the last message, which may be a new question with the same wording.
    texts = {chat[place].text for place in originals} - {""}
    equal = {place for place, message in enumerate(messages[:-1]) if message.text in texts}
    return rebuilt & (matched | equal)


def _hide(message: AnyMessage) -> AnyMessage:
    """Return a placeholder with the same role and tool call ids, because APIs reject an unpaired call or result."""
    if isinstance(message, ToolMessage):
        return ToolMessage(_HIDDEN, id=message.id, tool_call_id=message.tool_call_id, name=message.name)
    if isinstance(message, AIMessage):
        return AIMessage(_HIDDEN, id=message.id, tool_calls=[{**call, "args": {}} for call in message.tool_calls])
    return HumanMessage(_HIDDEN, id=message.id) if isinstance(message, HumanMessage) else message


def _describe(message: BaseMessage) -> dict[str, Any]:
    """Return a message's role and text for storage. A user's message without text becomes "[message]"."""
    if isinstance(message, ToolMessage):
        on_loss = partial(log_unwritable, message.tool_call_id)
        result = restore_blocks(read_result({"content": message.content}, on_loss=on_loss))
        return {"role": "tool", "text": format_result(result), "tool_call_id": message.tool_call_id}

    text = fit_text(str(message.text), None)
    if isinstance(message, AIMessage):
        return {"role": "assistant", "text": text}
    return {"role": "user", "text": text or "[message]"}


def _get_step_key(step: BaseMessage) -> str | None:
    """Return a key that survives middleware rebuilding a message: the tool call id, or None for the model's reply."""
    return step.tool_call_id if isinstance(step, ToolMessage) else None
