"""Assemble the tool calls in a stream. Arguments arrive in pieces, and some streams repeat a call once it is complete.

An event can contain three things:

- An *item* is a call or result in the same form as in a whole reply, though its arguments may still follow. From
  Anthropic: `{"type": "content_block_start", "index": 1, "content_block": {"type": "tool_use", "id": "t1", "name":
  "pay"}}`
- A *piece* is more text for the arguments of an earlier item:
  `{"type": "content_block_delta", "index": 1, "delta": {"partial_json": "7}"}}`
- A *fragment* contains any of a call's id, name and arguments, and can start or continue a call. From Chat Completions:
  `{"choices": [{"delta": {"tool_calls": [{"index": 0, "function": {"arguments": "7}"}}]}}]}`
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.model_apis import calls
from mnemolog.domain.chat.model_apis.calls import NEXT_STEP, Item
from mnemolog.domain.chat.model_apis.events import is_piece, join_pieces, open_event, read_event
from mnemolog.domain.chat.model_apis.parts import get_text
from mnemolog.domain.chat.model_apis.replies import find_message, list_parts

_INDEX_FIELDS = ("index", "output_index", "contentBlockIndex")
_PIECE_FIELDS = ("delta", "toolUse", "partial_json", "arguments", "input", "inputTextDelta", "argsTextDelta")
_OPENING = re.compile("(?:start|added|delta)$", re.IGNORECASE)
"""Matches events that contain an unfinished call, such as `content_block_start` or `response.output_item.added`."""
_CLOSING = re.compile("(?:stop|done|end|completed|available|^tool-call)$", re.IGNORECASE)
"""Matches events that end a call, such as `contentBlockStop` or `tool-input-available`."""
_JSON_SYNTAX = re.compile(r'[{}"\\]')


class _ObjectReader:
    """Finds the end of a JSON object that arrives in pieces. Each character is read once."""

    def __init__(self) -> None:
        self.is_whole = False  # the pieces so far are valid JSON
        self._has_ended = False  # the outermost brace has closed
        self._piece_count = 0
        self._depth = 0
        self._is_in_string = False
        self._escaped_place = -1
        """The position of the character after a backslash, relative to the current piece."""

    def read(self, pieces: Sequence[str]) -> None:
        for place in range(self._piece_count, len(pieces)):
            if self._has_ended:
                self.is_whole = self.is_whole and not pieces[place].strip()
            elif self._closes_object(pieces[place]):
                self._has_ended = True
                self.is_whole = _is_json("".join(pieces[: place + 1]))
        self._piece_count = len(pieces)

    def _closes_object(self, piece: str) -> bool:
        """Scan the next piece, and return whether it closes the outermost brace. Braces in strings are ignored."""
        for token in _JSON_SYNTAX.finditer(piece):
            if token.start() == self._escaped_place:
                continue
            if token[0] == "\\":
                self._escaped_place = token.end()
            elif token[0] == '"':
                self._is_in_string = not self._is_in_string
            elif not self._is_in_string:
                self._depth += 1 if token[0] == "{" else -1
                if self._depth == 0:
                    return True

        # Carry a trailing backslash over, so that the next chunk's first character is treated as escaped.
        self._escaped_place -= len(piece)
        return False


class _Draft:
    """A call, result or step marker that is being assembled from a stream."""

    def __init__(self, item: dict[str, Any]) -> None:  # Not a dataclass, because every hook loads this module.
        self.item = item
        self.pieces: list[str] = []
        self.is_open = False
        """Whether more of the call may follow."""
        self._reader = _ObjectReader()

    def merge(self, fragment: Item) -> None:
        """Append a fragment's arguments, and fill in any other fields that are still missing."""
        fields = dict(fragment)
        arguments = calls.get_arguments(fragment)
        if isinstance(arguments, str):
            self.pieces.append(arguments)
            fields = {name: value for name, value in fields.items() if value is not arguments}

        self.item = fields | {name: value for name, value in self.item.items() if value}
        _add_partial_arguments(self.item, fragment.get("partial_args") or fragment.get("partialArgs"))

    def build(self) -> Item:
        """Build the item from the pieces received, unless an event has already supplied the complete arguments."""
        if calls.get_arguments(self.item) or not self.pieces:
            return self.item
        return {**self.item, "arguments": join_pieces(self.pieces)}

    def is_cut(self) -> bool:
        """Return whether the arguments may be incomplete. For JSON, this is checked by parsing them."""
        arguments = calls.get_arguments(self.build())
        if isinstance(arguments, str) and not calls.has_free_text(self.item):
            return not _is_json(arguments)
        return self.is_open

    def has_whole_arguments(self) -> bool:
        """Return whether the arguments received so far form a complete JSON object."""
        if not self.pieces or not self.pieces[-1].rstrip().endswith("}"):
            return any(isinstance(self.item.get(name), Mapping) for name in ("arguments", "args"))
        self._reader.read(self.pieces)
        return self._reader.is_whole


class _Drafts:
    def __init__(self) -> None:
        self.all: list[_Draft] = []
        self._by_id: dict[str, _Draft] = {}
        self._by_index: dict[int | None, _Draft] = {}  # None maps to the newest call, for streams without indexes

    def add_event(self, event: Item) -> None:
        """Merge a stream event into the drafts."""
        name, payload = open_event(event)
        index = _get_index(payload) if name else None
        if name and read_event(event):  # New text means that the model has seen the earlier results.
            self._add_item(NEXT_STEP, index)
            return

        if payload.get("incomplete") is True:  # Anthropic discarded this block. A fallback model may continue after it.
            if draft := self._by_index.pop(index, None):
                draft.item = {}
            return

        items, fragments = _split_event(name, payload)
        known_count = len(self.all)
        for item in items:
            if name == "content_block_start" and self._reuses_id(item, index):
                self._begin({**item}, index)
                # Two calls share this id, so stop using it for lookups.
                self._by_id[calls.get_id(item)] = _Draft({})
            else:
                self._add_item(item, index)
        for fragment in fragments:
            self._add_fragment(fragment, index).is_open = not _has_parsed_arguments(fragment)
        if is_piece(name) and not items and not fragments:
            self._add_piece(payload, index)
        self._track_boundary(name, payload, self.all[known_count:])

    def _reuses_id(self, item: Item, index: int | None) -> bool:
        return index not in self._by_index and calls.is_call(item) and calls.get_id(item) in self._by_id

    def _track_boundary(self, name: str, event: Item, new_drafts: Sequence[_Draft]) -> None:
        if _OPENING.search(name):
            for draft in new_drafts:
                draft.is_open = not calls.get_arguments(draft.item)
        elif _CLOSING.search(name) and (closed := self._find_draft(event, _get_index(event))):
            closed.is_open = False

    def _find_draft(self, event: Item, index: int | None) -> _Draft | None:
        return self._by_id.get(calls.get_id(event)) if index is None else self._by_index.get(index)

    def _add_item(self, item: Item, index: int | None) -> None:
        """Add a step marker, a result or a call. If the call's id is already known, update its draft instead."""
        if item is NEXT_STEP:
            if self.all and self.all[-1].item != NEXT_STEP:
                self.all.append(_Draft({**item}))
        elif calls.is_result(item):
            self.all.append(_Draft({**item}))
        elif not (call_id := calls.get_id(item)) or str(item.get("type")).endswith(("chunk", "delta")):
            self._add_fragment(item, index).is_open = _will_continue(item)
        elif draft := self._by_id.get(call_id):
            draft.item |= {name: value for name, value in item.items() if value}
            draft.is_open = _will_continue(item)
        else:
            self._begin({**item}, index).is_open = _will_continue(item)

    def _add_fragment(self, fragment: Item, index: int | None) -> _Draft:
        """Merge a fragment into its call, starting a new call if necessary. Return the call."""
        own_index = _get_index(fragment)
        if own_index is not None:
            index = own_index
        call_id = calls.get_id(fragment)
        name = fragment.get("name")

        draft = self._by_id.get(call_id) if index is None and call_id else self._by_index.get(index)
        is_whole = bool(draft and name and draft.has_whole_arguments())
        if draft is None or (name and _begins_another_call(fragment, draft, is_whole=is_whole)):
            draft = self._begin({}, index, call_id)
        elif is_whole:  # The stream is repeating a finished call.
            return draft

        draft.merge(fragment)
        return draft

    def _add_piece(self, event: Item, index: int | None) -> None:
        """Append a piece of arguments to its call.

        The piece may be nested, as in `{"delta": {"toolUse": {"input": "7}"}}}`.
        """
        draft = self._find_draft(event, index)
        piece: Any = event
        while isinstance(piece, Mapping):
            piece = next((piece[name] for name in _PIECE_FIELDS if piece.get(name)), None)
        if draft and isinstance(piece, str):
            draft.pieces.append(piece)

    def _begin(self, item: dict[str, Any], index: int | None, call_id: str = "") -> _Draft:
        draft = self._by_index[index] = self._by_index[None] = _Draft(item)
        if call_id := call_id or calls.get_id(item):
            self._by_id[call_id] = draft
        self.all.append(draft)
        return draft


def join_streamed_calls(events: Sequence[Any]) -> list[dict[str, Any]]:
    """Assemble the tool calls in a stream that the program must run, in OpenAI's `tool_calls` format."""
    return format_open_calls(join_streamed_items(events))


def join_streamed_items(events: Sequence[Any]) -> list[Item]:
    """Assemble a stream's calls and results into the parts that a non-streamed reply would have."""
    return [draft.build() for draft in _read_drafts(events)]


def format_open_calls(items: Sequence[Item]) -> list[dict[str, Any]]:
    """Convert the calls that are still waiting for a result to OpenAI's `tool_calls` format."""
    open_calls = map(calls.read_call, calls.select_open_calls(items))
    return [calls.format_call(call) for call in open_calls if call["name"]]


def ends_within_call(events: Sequence[Any]) -> bool:
    """Return whether a stream without a finish reason may have ended in the middle of a call."""
    drafts = _read_drafts(events)
    items = [{**draft.build(), "is_cut": draft.is_cut()} for draft in drafts]
    return any(call["is_cut"] for call in calls.select_open_calls(items))


def _read_drafts(events: Sequence[Any]) -> list[_Draft]:
    events = [event for event in events if isinstance(event, Mapping)]
    # OpenAI's stream helper wraps each chunk, and repeats its content in additional events.
    chunks = [event["chunk"] for event in events if isinstance(event.get("chunk"), Mapping)]
    drafts = _Drafts()
    for event in chunks or events:
        drafts.add_event(event)
    return drafts.all


def _split_event(name: str, payload: Item) -> tuple[list[Item], list[Item]]:
    """Split an event into complete items and call fragments. `name` is "" for chunks."""
    message = find_message(payload)
    langchain_fragments = calls.list_field_calls(message, ["tool_call_chunks"])
    fragments = calls.list_field_calls(message)

    wraps_fragments = is_piece(name) and fragments
    if name and not wraps_fragments and (calls.is_call(payload) or calls.is_result(payload)):
        return [payload], langchain_fragments  # Don't search for nested calls in the arguments or output.
    if langchain_fragments:  # Ignore the rest of a LangChain chunk, which duplicates these fragments.
        return [], langchain_fragments
    return [*_find_items(name, payload, message)], fragments


def _has_parsed_arguments(fragment: Item) -> bool:
    """Return whether a fragment's arguments are an object, as in Ollama, which means that they are complete."""
    return any(isinstance(fragment.get(name), Mapping) for name in ("arguments", "args", "input"))


def _will_continue(call: Item) -> bool:
    """Return whether Gemini indicates that the call continues in a later chunk."""
    return bool(call.get("willContinue") or call.get("will_continue"))


def _find_items(name: str, event: Item, message: Item) -> Iterator[Item]:
    """Yield the calls and results in an event.

    Text in an unnamed chunk, or a `start-step` event, yields a step marker.
    """
    # A call can be in any field, such as `content_block` or `item`. Skip Vercel's `data-…` and `raw` events, which
    # carry program and provider data.
    candidates = [*event.values()] if name and not is_piece(name) and not name.startswith(("data-", "raw")) else []
    parts = list_parts(message)
    if any(map(get_text, parts)):
        candidates += _list_past_results(event)
    if message.get("role") == "tool":
        candidates.append(message)

    for part in (*candidates, *parts):
        if (item := calls.unwrap(part)) and (calls.is_call(item) or calls.is_result(item)):
            yield item
        elif name == "start-step" or (not name and get_text(part)):
            yield NEXT_STEP


def _list_past_results(chunk: Item) -> list[Item]:
    """Return the results of the calls that Google's client ran itself. It attaches them to the chunk as history."""
    history = chunk.get("automatic_function_calling_history") or chunk.get("automaticFunctionCallingHistory")
    if not isinstance(history, list):
        return []
    messages = (find_message({**content, "role": "model"}) for content in history if isinstance(content, Mapping))
    return [item for message in messages for item in map(calls.unwrap, list_parts(message)) if calls.is_result(item)]


def _begins_another_call(fragment: Item, draft: _Draft, *, is_whole: bool) -> bool:
    """Return whether a fragment with a tool name starts a new call. Some servers reuse an index or repeat the name."""
    if (call_id := calls.get_id(fragment)) and calls.get_id(draft.item):
        return call_id != calls.get_id(draft.item)
    if not draft.item.get("name"):
        return "index" not in fragment
    return is_whole or not draft.pieces or fragment["name"] != draft.item["name"]


def _add_partial_arguments(call: dict[str, Any], partial_arguments: Any) -> None:
    """Merge the arguments that Gemini streams as `{"jsonPath": "$.city", "stringValue": "Os"}`.

    Each path is treated as a single key.
    """
    for partial in partial_arguments if isinstance(partial_arguments, list) else ():
        if isinstance(partial, Mapping) and isinstance(arguments := call.get("args") or {}, Mapping):
            path = str(partial.get("json_path") or partial.get("jsonPath")).removeprefix("$.")
            values = (value for name, value in partial.items() if str(name).lower().endswith("value"))
            value = next((value for value in values if value is not None), None)
            earlier = arguments.get(path)
            if isinstance(earlier, str):
                value = earlier + (value if isinstance(value, str) else "")
            call["args"] = {**arguments, path: value}


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True


def _get_index(holder: Item) -> int | None:
    return next((index for name in _INDEX_FIELDS if isinstance(index := holder.get(name), int)), None)
