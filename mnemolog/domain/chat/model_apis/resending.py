"""Format a reply and its tool results for the next request, in the reply's own API format.

Providers require the reply exactly as they sent it, including reasoning and signatures, followed by a result for each
call.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from mnemolog.domain.chat.model_apis.calls import Item
from mnemolog.domain.chat.model_apis.events import join_pieces
from mnemolog.domain.chat.model_apis.replies import find_message
from mnemolog.domain.chat.model_apis.results import fit_result
from mnemolog.domain.chat.model_apis.streamed_calls import join_streamed_calls
from mnemolog.domain.chat.model_apis.streams import is_stream

_STREAMED_TEXTS = ("content", "reasoning", "reasoning_content")
_ONLY_IN_REPLIES = ("annotations", "created_by", "parsed", "parsed_arguments", "parsed_output")
"""Clients and providers add these fields to a reply, and strict servers reject them in a request."""
_FORM_ERRORS = (AttributeError, KeyError, RecursionError, TypeError, ValueError)
"""The errors raised when a reply looks like a known format but is not valid."""
_ANTHROPICS_PARTS = {"text": "text", "image": "source", "document": "source"}
_RESPONSES_PARTS = {"input_text": "text", "input_image": "type", "input_file": "type"}
"""The part types that each API allows in a tool result, mapped to a field that identifies that API's format."""


class Result(NamedTuple):
    """A tool call's result. `text` is the stored form, and `parts` is the original list if the tool returned one."""

    call_id: str
    text: str
    parts: Sequence[Any] = ()

    def choose_content(self, forms: Mapping[str, str]) -> str | list[Any]:
        """Choose what to send to the model. Parts are only used if they include media and the API supports them all."""
        content_fields = [
            forms.get(str(part.get("type"))) if isinstance(part, Mapping) else None for part in self.parts
        ]
        are_known = all(field and field in part for field, part in zip(content_fields, self.parts, strict=True))
        if not are_known or set(content_fields) <= {"text"}:
            return self.text

        # Truncate text parts and drop blank ones, leaving media unchanged.
        return [
            {**part, "text": fit_result(str(part["text"]))} if field == "text" else part
            for field, part in zip(content_fields, self.parts, strict=True)
            if field != "text" or str(part["text"]).strip()
        ]


Results = Sequence[Result]
"""The result of each call, in call order."""


def join_reply(reply: Any) -> Item:
    """Return the message in a reply or stream, or an empty dict if the stream cannot be joined reliably."""
    try:
        message: Item = _repair_texts(find_message((_join_stream(reply) or {}) if is_stream(reply) else reply))
    except _FORM_ERRORS:
        return {}
    return message


def format_step(message: Item, results: Results) -> list[Item] | None:
    """Format a reply and its tool results as messages for the next request.

    OpenAI's Chat Completions and Responses, and Anthropic, are supported. Other formats return None.
    """
    parts = message["content"] if isinstance(message.get("content"), list) else []
    items = [] if message.get("tool_calls") else parts  # LangChain does not accept Responses items as messages.
    try:
        # Each formatter returns None unless the reply is in its format and has exactly the calls that have results.
        return _format_chat(message, results) or _format_anthropic(parts, results) or _format_responses(items, results)
    except _FORM_ERRORS:
        return None


def format_paused(message: Item) -> Item | None:
    """Format a paused reply so that Anthropic's API can continue from it, or return None if it has no content."""
    content = message.get("content")
    try:
        content = _list_anthropic_blocks(content) if isinstance(content, list) else content
    except _FORM_ERRORS:
        return None
    return {"role": "assistant", "content": content} if content else None


def _repair_texts(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {_repair_texts(name): _repair_texts(field) for name, field in value.items()}
    if isinstance(value, list | tuple):
        return [*map(_repair_texts, value)]
    return join_pieces([value]) if isinstance(value, str) and not value.isascii() else value


def _format_chat(message: Item, results: Results) -> list[Item] | None:
    """Format a step for Chat Completions: the reply, and then a `tool` message for each result."""
    calls = [call for call in message.get("tool_calls") or () if "function" in call or "custom" in call]
    if not _answer_all(results, [call.get("id") for call in calls]):
        return None

    calls = [
        {**call, "function": _drop_reply_fields(call["function"])} if "function" in call else call for call in calls
    ]
    reply = {"content": None, **_drop_reply_fields(message), "role": "assistant", "tool_calls": calls}
    return [reply, *({"role": "tool", "tool_call_id": call_id, "content": text} for call_id, text, _ in results)]


def _format_anthropic(blocks: Sequence[Item], results: Results) -> list[Item] | None:
    """Format a step for Anthropic: the reply, and then one `user` message with all results."""
    calls = [block for block in blocks if block.get("type") == "tool_use"]
    if not _answer_all(results, [call["id"] for call in calls]):
        return None

    answers = [
        {"type": "tool_result", "tool_use_id": result.call_id, "content": result.choose_content(_ANTHROPICS_PARTS)}
        | ({"toolset_name": call["toolset_name"]} if call.get("toolset_name") else {})
        for call, result in zip(calls, results, strict=True)
    ]
    return [{"role": "assistant", "content": _list_anthropic_blocks(blocks)}, {"role": "user", "content": answers}]


def _list_anthropic_blocks(blocks: Sequence[Item]) -> list[Item]:
    """Prepare Anthropic blocks for a request. Blank text is dropped, because Anthropic streams it but rejects it."""
    return [_drop_reply_fields(block) for block in blocks if block.get("type") != "text" or block["text"].strip()]


def _format_responses(items: Sequence[Item], results: Results) -> list[Item] | None:
    """Format a step for OpenAI's Responses: the reply's items, and then an output item for each result."""
    if not _answer_all(results, [item["call_id"] for item in items if item.get("type") == "function_call"]):
        return None

    outputs = [
        {"type": "function_call_output", "call_id": result.call_id, "output": result.choose_content(_RESPONSES_PARTS)}
        for result in results
    ]
    return [*map(_format_output_item, items), *outputs]


def _format_output_item(item: Item) -> Item:
    """Prepare an OpenAI Responses item for a request. Its text parts must have `annotations`."""
    item = _drop_reply_fields(item)
    if item.get("type") != "message" or not isinstance(item.get("content"), list):
        return item
    parts = [{name: value for name, value in part.items() if name != "parsed"} for part in item["content"]]
    return {**item, "content": parts}


def _answer_all(results: Results, call_ids: Sequence[object]) -> bool:
    return [result.call_id for result in results] == call_ids


def _drop_reply_fields(item: Item) -> Item:
    return {name: value for name, value in item.items() if name not in _ONLY_IN_REPLIES}


def _join_stream(events: Sequence[Item]) -> Item | None:
    """Join a stream into a reply, or return None if any part of it cannot be joined reliably."""
    # OpenAI's stream helper wraps each chunk, and repeats its content in additional events.
    events = [event["chunk"] for event in events if "chunk" in event] or events
    events = [event["data"] if event.keys() == {"data"} else event for event in events]  # Unwrap Mistral's envelope.

    if all("choices" in event for event in events):
        return _join_chat_chunks(events)
    if events[-1].get("type") == "response.completed":  # this event contains the whole response
        return events[-1]
    return _join_anthropic_events(events)


def _join_chat_chunks(chunks: Sequence[Item]) -> Item | None:
    """Join chunks like `{"choices": [{"index": 0, "delta": {"content": "Hi"}}]}`."""
    deltas = [choice.get("delta") or {} for chunk in chunks for choice in chunk["choices"] if not choice.get("index")]
    if any(map(_has_structured_piece, deltas)):
        return None

    calls = _join_chat_calls(chunks, deltas)
    texts = {}
    for name in _STREAMED_TEXTS:
        if pieces := [delta[name] for delta in deltas if delta.get(name) is not None]:
            texts[name] = join_pieces(pieces)
    return {"role": "assistant", **texts, "content": texts.get("content") or None, "tool_calls": calls}


def _join_chat_calls(chunks: Sequence[Item], deltas: Sequence[Item]) -> list[Item]:
    """Return a stream's calls, including any extra fragment fields, such as Gemini's signature."""
    calls = {call["id"]: call for call in join_streamed_calls(chunks)}
    call_id = ""
    for delta in deltas:
        for fragment in delta.get("tool_calls") or ():
            call_id = fragment.get("id") or call_id  # a fragment without an id continues the previous call
            extras = {name: value for name, value in fragment.items() if name != "index"}
            calls[call_id] = extras | calls[call_id]
    return [*calls.values()]


def _has_structured_piece(delta: Item) -> bool:
    """Return whether a delta has a field such as `reasoning_details`, which each provider joins differently."""
    return any(value and isinstance(value, list | Mapping) for name, value in delta.items() if name != "tool_calls")


def _join_anthropic_events(events: Sequence[Item]) -> Item:
    """Assemble Anthropic's stream events into a message with complete content blocks."""
    # Each draft is a block's initial state and the pieces of each of its fields. `places` maps an event's index to the
    # latest draft with that index.
    drafts: list[tuple[Item, dict[str, list[str]]]] = []
    places: dict[int, int] = {}
    for event in events:
        if event["type"] == "content_block_start":
            places[event["index"]] = len(drafts)
            drafts.append((event["content_block"], defaultdict(list)))
        elif event["type"] == "content_block_delta":
            _, pieces = drafts[places[event["index"]]]
            for name, piece in event["delta"].items():
                if name != "type" and isinstance(piece, str):
                    pieces[name].append(piece)
        elif event["type"] == "content_block_stop" and event.get("incomplete") is True:
            drafts[places[event["index"]]] = ({}, defaultdict(list))  # Anthropic discarded this block
    return {"content": [_build_block(start, pieces) for start, pieces in drafts if start]}


def _build_block(start: Item, pieces: Mapping[str, Sequence[str]]) -> Item:
    """Assemble a content block from its pieces. A tool call's `partial_json` is parsed into its `input`."""
    block = {**start, **{name: join_pieces([start.get(name) or "", *pieces[name]]) for name in pieces}}
    if arguments := block.pop("partial_json", ""):
        block["input"] = json.loads(arguments)
    return block
