"""Write a reply and the results of its calls in the form of the reply's own API, for the next request.

Providers demand the reply as they sent it, with its reasoning and signatures, and then a result for each call.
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
"""These show that a reply only resembles a known form."""
_ANTHROPICS_PARTS = {"text": "text", "image": "source", "document": "source"}
_RESPONSES_PARTS = {"input_text": "text", "input_image": "type", "input_file": "type"}
"""The types of the parts that a result may have, each with a field that tells it from another API's part."""


class Result(NamedTuple):
    """The stored `text` of a call's result. If the tool has returned a list, `parts` is that list."""

    call_id: str
    text: str
    parts: Sequence[Any] = ()

    def choose_content(self, forms: Mapping[str, str]) -> str | list[Any]:
        """Return the parts if they have media and all have one of the `forms`, and else the text."""
        content_fields = [
            forms.get(str(part.get("type"))) if isinstance(part, Mapping) else None for part in self.parts
        ]
        are_known = all(field and field in part for field, part in zip(content_fields, self.parts, strict=True))
        if not are_known or set(content_fields) <= {"text"}:
            return self.text

        # Media pass unchanged. Texts are cut to fit, and blank ones are left out.
        return [
            {**part, "text": fit_result(str(part["text"]))} if field == "text" else part
            for field, part in zip(content_fields, self.parts, strict=True)
            if field != "text" or str(part["text"]).strip()
        ]


Results = Sequence[Result]
"""The result of each call, in the order of the calls."""


def join_reply(reply: Any) -> Item:
    """Return the message in a reply or in its stream. It is empty if a stream cannot be joined for certain."""
    try:
        message: Item = _repair_texts(find_message((_join_stream(reply) or {}) if is_stream(reply) else reply))
    except _FORM_ERRORS:
        return {}
    return message


def format_step(message: Item, results: Results) -> list[Item] | None:
    """Return the messages for a joined reply and its results.

    The forms are those of OpenAI's Chat Completions and Responses, and of Anthropic. Any other reply gives None.
    """
    parts = message["content"] if isinstance(message.get("content"), list) else []
    items = [] if message.get("tool_calls") else parts  # LangChain takes no items of Responses as messages.
    try:
        # Each formatter returns None unless the reply has, in its API's form, exactly the calls that have results.
        return _format_chat(message, results) or _format_anthropic(parts, results) or _format_responses(items, results)
    except _FORM_ERRORS:
        return None


def format_paused(message: Item) -> Item | None:
    """Return a joined reply as the message from which Anthropic's API goes on, or None if it has no content."""
    content = message.get("content")
    try:
        content = _list_anthropic_blocks(content) if isinstance(content, list) else content
    except _FORM_ERRORS:
        return None
    return {"role": "assistant", "content": content} if content else None


def _repair_texts(value: Any) -> Any:
    """Replace halves of surrogate pairs, which no provider's client can encode."""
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
    """Return a reply's blocks for a request. Anthropic streams blank text blocks, but rejects them there."""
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
    """Return an item of OpenAI's Responses for a request. Its text parts need their `annotations`."""
    item = _drop_reply_fields(item)
    if item.get("type") != "message" or not isinstance(item.get("content"), list):
        return item
    parts = [{name: value for name, value in part.items() if name != "parsed"} for part in item["content"]]
    return {**item, "content": parts}


def _answer_all(results: Results, call_ids: Sequence[object]) -> bool:
    """Tell whether the results are for exactly these calls, in this order."""
    return [result.call_id for result in results] == call_ids


def _drop_reply_fields(item: Item) -> Item:
    return {name: value for name, value in item.items() if name not in _ONLY_IN_REPLIES}


def _join_stream(events: Sequence[Item]) -> Item | None:
    """Return the reply that a stream has sent in pieces. None if it has anything that cannot be joined for certain."""
    # The stream helper of OpenAI's client wraps each chunk, and repeats its content in events of its own.
    events = [event["chunk"] for event in events if "chunk" in event] or events
    events = [event["data"] if event.keys() == {"data"} else event for event in events]  # Mistral's envelope.

    if all("choices" in event for event in events):
        return _join_chat_chunks(events)
    if events[-1].get("type") == "response.completed":  # this event of OpenAI's Responses holds the whole response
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
    """Return a stream's calls with the further fields of their fragments, where Gemini puts its signature."""
    calls = {call["id"]: call for call in join_streamed_calls(chunks)}
    call_id = ""
    for delta in deltas:
        for fragment in delta.get("tool_calls") or ():
            call_id = fragment.get("id") or call_id  # a fragment without an id continues the previous call
            extras = {name: value for name, value in fragment.items() if name != "index"}
            calls[call_id] = extras | calls[call_id]
    return [*calls.values()]


def _has_structured_piece(delta: Item) -> bool:
    """Tell whether a delta has a field such as `reasoning_details`, whose pieces each provider joins in its own way."""
    return any(value and isinstance(value, list | Mapping) for name, value in delta.items() if name != "tool_calls")


def _join_anthropic_events(events: Sequence[Item]) -> Item:
    """Join events like `{"type": "content_block_delta", "index": 0, "delta": {"text": "Hi", …}}` by their blocks."""
    # Each draft is a block as it started, and the pieces of each of its fields. `places` maps an event's index to the
    # newest draft with that index.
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
            drafts[places[event["index"]]] = ({}, defaultdict(list))  # Anthropic disowns this block
    return {"content": [_build_block(start, pieces) for start, pieces in drafts if start]}


def _build_block(start: Item, pieces: Mapping[str, Sequence[str]]) -> Item:
    """Append the pieces to a block's fields. A call's arguments arrive as `partial_json`, and become its `input`."""
    block = {**start, **{name: join_pieces([start.get(name) or "", *pieces[name]]) for name in pieces}}
    if arguments := block.pop("partial_json", ""):
        block["input"] = json.loads(arguments)
    return block
