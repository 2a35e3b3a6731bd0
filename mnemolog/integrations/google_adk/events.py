"""Select which session events to store, and convert them to messages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from google.adk.events import Event
from google.genai import types

from mnemolog.client.model_objects import log_unwritable
from mnemolog.domain.chat.model_apis.results import format_result
from mnemolog.integrations._shared import describe_call, fit_text, make_ref, repair_text

_LIVE_AGE = timedelta(hours=1)


def select_accepted(events: Sequence[Event]) -> list[Event]:
    """Drop partial events, errors, and invocations that produced only an error."""
    complete = [event for event in events if not (event.partial or _is_error(event))]
    answered_ids = {event.invocation_id for event in complete if event.author != "user" and has_words(event)}
    stopped_ids = {event.invocation_id for event in events if _is_error(event)} - answered_ids
    return [event for event in complete if event.invocation_id not in stopped_ids]


def drop_rewound(events: Sequence[Event]) -> list[Event]:
    """Return the events that have not been rewound. A later rewind can cancel an earlier one."""
    first_event_numbers: dict[str, int] = {}
    for number, event in enumerate(events):
        first_event_numbers.setdefault(event.invocation_id, number)

    # Walk backwards. A rewind jumps to before its target invocation, skipping any other rewind in between.
    live_events = []
    number = len(events) - 1
    while number >= 0:
        rewind_target = events[number].actions.rewind_before_invocation_id
        if rewind_target is None:
            live_events.append(events[number])
        else:
            number = min(number, first_event_numbers.get(rewind_target, number))
        number -= 1
    return live_events[::-1]


def extract_text(content: types.Content | None) -> str:
    """Extract the text from a content object, excluding reasoning and tool calls."""
    return repair_text("\n".join(part.text for part in _list_parts(content) if part.text and not part.thought))


def has_words(event: Event) -> bool:
    """Return whether an event has non-blank text."""
    return bool(extract_text(event.content).strip())


def describe_event(
    event: Event, metadata: Mapping[str, Any], given: Sequence[Mapping[str, Any]] | None = None
) -> list[dict[str, Any]]:
    """Convert an event to messages for `Conversation.sync`: its tool results, then its text and tool calls."""
    common_fields: dict[str, Any] = {"metadata": metadata, "is_new": True}
    # Only set timestamps on old events, because timestamped messages count as imported and are skipped by background
    # learning.
    if (time := datetime.fromtimestamp(event.timestamp, UTC)) < datetime.now(UTC) - _LIVE_AGE:
        common_fields["created"] = time.isoformat()

    messages = _describe_results(event)
    text_fields = {"text": fit_text(extract_text(event.content), metadata), "ref": make_ref(event.id)}
    calls = [describe_call(call.id, call.name, call.args or {}) for call in event.get_function_calls()]
    if event.author == "user":
        if has_words(event):
            messages.append({**text_fields, "role": "user"})
        elif _has_attachment(event):
            messages.append({**text_fields, "role": "user", "text": "[attachment]"})
    elif calls or has_words(event):
        reply = {**text_fields, "role": "assistant", "name": event.author or None, "tool_calls": calls or None}
        messages.append(reply | ({"given": given} if given else {}))
    return [common_fields | message for message in messages]


def _describe_results(event: Event) -> list[dict[str, Any]]:
    """Return one message per tool result. Results without a call id use the tool's name instead."""
    messages = []
    for number, result in enumerate(event.get_function_responses()):
        message: dict[str, Any] = {
            "role": "tool",
            "text": format_result(result.response, on_loss=partial(log_unwritable, result.id or result.name)),
            "ref": make_ref(f"{event.id}/{number}"),
        }
        if result.id:
            message["tool_call_id"] = result.id
        else:
            message["tool_name"] = result.name
        messages.append(message)
    return messages


def _has_attachment(event: Event) -> bool:
    return any(part.inline_data or part.file_data for part in _list_parts(event.content))


def _list_parts(content: types.Content | None) -> list[types.Part]:
    return (content.parts if content else None) or []


def _is_error(event: Event) -> bool:
    """Return whether an event is an error. Truncated answers don't count, even though they have an error code."""
    return bool(event.error_code) and event.error_code != types.FinishReason.MAX_TOKENS
