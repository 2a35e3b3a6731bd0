"""Extract the text from a stream of chunks or events. Events are never stored, because some repeat the request.

A *chunk* has the form of a whole response, such as `{"choices": [{"delta": {"content": "Hi"}}]}`. An *event* has a
name, such as `{"type": "content_block_delta", "delta": {"type": "text_delta", "text": "Hi"}}`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.model_apis.events import is_boundary, is_piece, join_pieces, open_event, read_event
from mnemolog.domain.chat.model_apis.finish_reasons import has_reason
from mnemolog.domain.chat.model_apis.parts import get_text, join_parts
from mnemolog.domain.chat.model_apis.replies import (
    find_message,
    find_other_words,
    flatten_content,
    is_chunk,
    is_from_request,
    list_parts,
)

_LAST_EVENTS = {
    "message_stop": ("message_start", "content_block_delta"),  # Anthropic
    "response.completed": ("response.created", "response.output_text.delta"),  # OpenAI's Responses
    "messageStop": ("messageStart", "contentBlockDelta"),  # Bedrock
}
"""Maps each streaming protocol's final event to the earlier events by which we recognise that protocol."""


class MessageBreaks:
    """Inserts line breaks between the messages in an OpenAI Responses stream, to match the non-streamed text.

    Messages are distinguished by index: `{"type": "response.output_text.delta", "output_index": 2, "delta": "It"}`.
    """

    def __init__(self) -> None:
        self._index: object = None
        self._ends_with_space = True  # Avoid a line break before the first message.

    def separate(self, event: Any, words: str) -> str:
        """Return an event's text, preceded by a line break if it would otherwise run into another message."""
        if not words or not isinstance(event, Mapping) or event.get("type") != "response.output_text.delta":
            return words

        is_new_message = event.get("output_index") != self._index
        needs_break = is_new_message and not self._ends_with_space and not words[0].isspace()
        self._index, self._ends_with_space = event.get("output_index"), words[-1].isspace()
        return f"\n{words}" if needs_break else words


def is_stream(content: Any) -> bool:
    """Return whether a reply's content is a list of chunks or events, rather than the parts of a whole message."""
    if not isinstance(content, list | tuple):
        return False
    if any(is_chunk(element) or read_event(element) is not None for element in content):
        return True

    # With no text deltas, fall back to the event names, unless the list has ordinary text parts.
    names = (open_event(element)[0] for element in content if isinstance(element, Mapping))
    return any(is_piece(name) or is_boundary(name) for name in names) and not _read_whole(content)


def has_broken_off(reply: Any) -> bool:
    """Return whether a provider's stream lacks the finish reason or final event that its protocol requires."""
    if not isinstance(reply, list | tuple) or has_reason(reply):
        return False

    events = [event for event in reply if isinstance(event, Mapping)]
    if events and events[-1].get("done") is False:  # Ollama
        return True
    if any("choices" in event or "candidates" in event for event in events):  # Chat Completions and Gemini
        return True
    names = {open_event(event)[0] for event in events}
    return any(last not in names and not names.isdisjoint(others) for last, others in _LAST_EVENTS.items())


def read_stream(events: Sequence[Any]) -> str:
    """Return the full text of a stream."""
    breaks = MessageBreaks()
    deltas = [breaks.separate(event, delta) for event in events if (delta := read_event(event)) is not None]
    if deltas:
        return join_pieces(deltas)
    if any(map(is_chunk, events)):
        return join_pieces([_read_chunk(event) for event in events])

    # If there were no deltas, the text may still be in an event that contains the finished message.
    for event in reversed(events):
        if isinstance(event, Mapping):
            message = find_message(event.get("item", event))
            if words := _read_whole(list_parts(message)):
                return words
    return ""


def read_piece(event: Any) -> str:
    """Return the text that one chunk or event adds to its stream."""
    if isinstance(event, str):
        return event
    return read_event(event) or (_read_chunk(event) if is_chunk(event) else "")


def _read_chunk(chunk: Any) -> str:
    """Return the model's text in a chunk, ignoring chunks that repeat the request or contain a tool result."""
    if not is_chunk(chunk):
        return get_text(chunk) or ""
    message = find_message(chunk)
    if is_from_request(message) or message.get("role") == "tool":
        return ""
    return "".join(get_text(part) or "" for part in list_parts(message)) or find_other_words(message)


def _read_whole(parts: Sequence[Any]) -> str:
    return join_parts(flatten_content(parts), by_assistant=True)[0]
