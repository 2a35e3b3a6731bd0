"""A scripted support agent behind the APIs of OpenAI and Anthropic. It rejects invalid histories, as providers do.

It tracks order 7, refunds it, and then answers. It makes each call until its request shows the result, under a new id
every time. Each call comes with reasoning and a signature, which must come back unchanged.
"""

from __future__ import annotations

import json
import uuid
from contextlib import contextmanager, suppress
from itertools import groupby

from tests.support.web import served

ANSWER, WORDS = "Your refund is on its way.", "One moment."
REASONING, SIGNATURE = "The order matters.", "c2lnbmVk" * 40
ARGUMENTS, LOOK_UP = '{"order": 7}', '{"query": "packing list", "whole": true}'
_STEPS = {"lost in transit": "track_order", "is paid": "refund_order"}
"""Maps each result that the model needs to the tool that provides it."""


class StrictModel:
    def __init__(self):
        self.url, self.requests, self.rejections = "", [], []
        self.id_suffix = ""
        self.steps = _STEPS

    def answer(self, request):
        body = json.loads(request.said())
        self.requests.append(body)
        check, script = next(api for path, api in _APIS.items() if request.path.endswith(path))
        try:
            check(body)
        except (AssertionError, LookupError) as error:
            self.rejections.append((error, body))
            request.reply(json.dumps({"error": {"message": repr(error)}}).encode(), 400)
            return

        tool = next((name for result, name in self.steps.items() if result not in json.dumps(body)), None)
        whole, events = script(tool, f"call_{uuid.uuid4().hex}{self.id_suffix}")
        with suppress(ConnectionError):
            if body.get("stream"):
                request.reply("".join(map(_format_event, events)).encode(), kind="text/event-stream")
            else:
                request.reply(json.dumps(whole).encode())


@contextmanager
def serve_strict_model():
    model = StrictModel()
    with served(lambda request: model.answer(request)) as model.url:  # noqa: PLW0108 -- it becomes a request's method
        yield model


def _format_event(event):
    return (f"event: {event['type']}\n" if "type" in event else "") + f"data: {json.dumps(event)}\n\n"


def _get_arguments(tool):
    return LOOK_UP if tool == "context" else ARGUMENTS


def _halve(text):
    return [text[:5], text[5:]]


def _check_alternation(is_by_assistant):
    assert is_by_assistant == [False, True] * (len(is_by_assistant) // 2) + [False], "the roles must alternate"


# ---- Chat Completions ------------------------------------------------------------------------------------------------


def _check_chat(body):
    messages = body["messages"][body["messages"][0]["role"] == "system" :]
    open_ids, roles = [], []
    for message in messages:
        if message["role"] == "tool":
            assert message["tool_call_id"] == open_ids.pop(0), "a result must follow its call"
            roles += [] if open_ids else ["user"]
            continue

        assert not open_ids, "each call needs a result"
        assert message.keys() <= {"role", "content", "tool_calls", "reasoning_content"}, "unknown field"
        assert message["content"] or message["tool_calls"], "empty message"
        roles.append(message["role"])
        for call in message.get("tool_calls", ()):
            assert message["reasoning_content"] == REASONING, "the reasoning is lost"
            assert call == _make_chat_call(call["function"]["name"], call["id"]), "the call is changed"
            open_ids.append(call["id"])

    assert "system" not in roles, "a system message must come first"
    _check_alternation([role == "assistant" for role in roles])


def _make_chat_call(tool, call_id, *, is_begun=False):
    function = {"name": tool, "arguments": "" if is_begun else _get_arguments(tool)}
    return {"id": call_id, "type": "function", "function": function, "extra_content": {"signature": SIGNATURE}}


def _script_chat(tool, call_id):
    message = {"role": "assistant", "content": WORDS if tool else ANSWER, "annotations": []}
    deltas = [{"role": "assistant"}, *({"content": piece} for piece in _halve(message["content"]))]
    if tool:
        message |= {"reasoning_content": REASONING, "tool_calls": [_make_chat_call(tool, call_id)]}
        deltas[1:1] = [{"reasoning_content": piece} for piece in _halve(REASONING)]
        deltas.append({"tool_calls": [{"index": 0, **_make_chat_call(tool, call_id, is_begun=True)}]})
        pieces = _halve(_get_arguments(tool))
        deltas += [{"tool_calls": [{"index": 0, "function": {"arguments": piece}}]} for piece in pieces]

    head, end = {"id": "1", "created": 1, "model": "any"}, {"finish_reason": "tool_calls" if tool else "stop"}
    choices = [*({"index": 0, "delta": delta} for delta in deltas), {"index": 0, "delta": {}, **end}]
    whole = {**head, "object": "chat.completion", "choices": [{"index": 0, "message": message, **end}]}
    return whole, [{**head, "object": "chat.completion.chunk", "choices": [choice]} for choice in choices]


# ---- Responses -------------------------------------------------------------------------------------------------------


def _check_responses(body):
    items = body["input"]
    kinds = [item.get("role") or item["type"] for item in items]
    for place, item in enumerate(items):
        if item.get("type") == "function_call":
            assert items[place - 2] == _make_reasoning_item(item["call_id"]), "the reasoning is lost"
            assert item == _make_call_item(item["name"], item["call_id"]), "the call is changed"
            assert items[place + 1]["call_id"] == item["call_id"], "each call needs a result"

    assert kinds.count("function_call") == kinds.count("function_call_output"), "a result must follow its call"
    _check_alternation([side for side, _ in groupby(kind not in {"user", "function_call_output"} for kind in kinds)])


def _make_reasoning_item(call_id):
    return {"type": "reasoning", "id": f"rs_{call_id}", "summary": [], "encrypted_content": SIGNATURE}


def _make_call_item(tool, call_id):
    return {"type": "function_call", "id": f"fc_{call_id}", "call_id": call_id, "name": tool, "arguments": ARGUMENTS}


def _script_responses(tool, call_id):
    part = {"type": "output_text", "text": WORDS if tool else ANSWER, "annotations": []}
    message = {"type": "message", "id": "m", "role": "assistant", "status": "completed", "content": [part]}
    output = [_make_reasoning_item(call_id), message, _make_call_item(tool, call_id)] if tool else [message]
    whole = {"id": "1", "object": "response", "created_at": 1, "status": "completed", "output": output}

    events = [{"type": "response.created", "response": {**whole, "status": "in_progress", "output": []}}]
    for index, item in enumerate(output):
        place = {"output_index": index, "item_id": item["id"], "content_index": 0}
        begun = {**item, "content": []} if item is message else item
        events.append({"type": "response.output_item.added", "output_index": index, "item": begun})
        if item is message:
            events.append({"type": "response.content_part.added", **place, "part": {**part, "text": ""}})
            events.append({"type": "response.output_text.delta", **place, "delta": part["text"]})
        events.append({"type": "response.output_item.done", "output_index": index, "item": item})
    return whole, [*events, {"type": "response.completed", "response": whole}]


# ---- Anthropic -------------------------------------------------------------------------------------------------------


def _check_anthropic(body):
    open_ids = []
    for message in body["messages"]:
        assert message.keys() == {"role", "content"}, "unknown field"
        assert message["role"] in {"user", "assistant"}, "unknown role"
        assert message["content"], "empty message"
        blocks = message["content"] if isinstance(message["content"], list) else []
        result_ids = [block["tool_use_id"] for block in blocks if block["type"] == "tool_result"]
        assert result_ids == open_ids, "each call needs a result in the next message"

        open_ids = [block["id"] for block in blocks if block["type"] == "tool_use"]
        if open_ids:
            assert blocks == _make_blocks(blocks[-1]["name"], open_ids[0]), "the reply is changed"
    _check_alternation([message["role"] == "assistant" for message in body["messages"]])


def _make_blocks(tool, call_id):
    if not tool:
        return [{"type": "text", "text": ANSWER}]
    return [
        {"type": "thinking", "thinking": REASONING, "signature": SIGNATURE},
        {"type": "text", "text": WORDS},
        {"type": "tool_use", "id": call_id, "name": tool, "input": json.loads(_get_arguments(tool))},
    ]


def _cut_block(block):
    """Split a content block into its initial streamed form and its deltas."""
    if block["type"] == "text":
        return {**block, "text": ""}, [{"type": "text_delta", "text": piece} for piece in _halve(block["text"])]
    if block["type"] == "tool_use":
        pieces = _halve(_get_arguments(block["name"]))
        return {**block, "input": {}}, [{"type": "input_json_delta", "partial_json": piece} for piece in pieces]
    deltas = [{"type": "thinking_delta", "thinking": piece} for piece in _halve(REASONING)]
    return {**block, "thinking": "", "signature": ""}, [*deltas, {"type": "signature_delta", "signature": SIGNATURE}]


def _script_anthropic(tool, call_id):
    usage, end = {"input_tokens": 1, "output_tokens": 1}, {"stop_reason": "tool_use" if tool else "end_turn"}
    message = {"id": "1", "type": "message", "role": "assistant", "model": "any", "usage": usage}
    blocks = _make_blocks(tool, call_id)

    events = [{"type": "message_start", "message": {**message, "content": []}}]
    for index, (start, deltas) in enumerate(map(_cut_block, blocks)):
        events.append({"type": "content_block_start", "index": index, "content_block": start})
        events += [{"type": "content_block_delta", "index": index, "delta": delta} for delta in deltas]
        events.append({"type": "content_block_stop", "index": index})
    events += [{"type": "message_delta", "delta": end, "usage": usage}, {"type": "message_stop"}]
    return {**message, "content": blocks, **end}, events


_APIS = {
    "/chat/completions": (_check_chat, _script_chat),
    "/responses": (_check_responses, _script_responses),
    "/messages": (_check_anthropic, _script_anthropic),
}
