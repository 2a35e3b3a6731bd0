"""A reply with text and two parallel tool calls, both complete and streamed, in each model API's wire format."""

import json

WORDS = "Let me look."
CALLS = [("call00001", "track", {"order": 1, "city": "Tromsø"}), ("call00002", "track", {"order": 2})]
RESULT = "NO-4711"
"""The tool returns this prefix, followed by the order number."""
_USAGE = {"input_tokens": 1, "output_tokens": 1}


def _cut(arguments):
    text = json.dumps(arguments)
    return [text[start : start + 5] for start in range(0, len(text), 5)]


def script_chat(*, is_mistral):
    head = {"id": "1", "created": 17, "model": "any"}
    calls = [
        {"id": call_id, "type": "function", "function": {"name": name, "arguments": json.dumps(arguments)}}
        for call_id, name, arguments in CALLS
    ]
    deltas = [{"role": "assistant", "content": WORDS}]
    for index, (call, (_, name, arguments)) in enumerate(zip(calls, CALLS, strict=True)):
        pieces = [{**call, "function": {"name": name, "arguments": ""}}]
        pieces += [{"function": {"arguments": piece}} for piece in _cut(arguments)]
        deltas += [{"tool_calls": [{**piece, "index": index}]} for piece in ([call] if is_mistral else pieces)]
    choices = [{"index": 0, "delta": delta, "finish_reason": None} for delta in deltas]
    choices.append({"index": 0, "delta": {}, "finish_reason": "tool_calls"})
    choice = {"index": 0, "message": {**deltas[0], "tool_calls": calls}, "finish_reason": "tool_calls"}
    usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
    whole = {**head, "object": "chat.completion", "choices": [choice], "usage": usage}
    return whole, [{**head, "object": "chat.completion.chunk", "choices": [choice]} for choice in choices]


def script_responses():
    part = {"type": "output_text", "text": WORDS, "annotations": []}
    message = {"type": "message", "id": "m", "role": "assistant", "status": "completed", "content": [part]}
    search = {"type": "web_search_call", "id": "w", "status": "completed", "action": {"type": "search", "query": "x"}}
    response = {"id": "1", "object": "response", "created_at": 17, "instructions": "Be brief."}
    place = {"item_id": "m", "output_index": 1, "content_index": 0}
    output = [search, message]
    events = [
        {"type": "response.created", "response": {**response, "output": []}},
        {"type": "response.output_item.added", "output_index": 0, "item": search},
        {"type": "response.output_item.added", "output_index": 1, "item": {**message, "content": []}},
        {"type": "response.content_part.added", **place, "part": {**part, "text": ""}},
        {"type": "response.output_text.delta", **place, "delta": WORDS},
    ]
    for index, (call_id, name, arguments) in enumerate(CALLS, len(output)):
        item = {"type": "function_call", "id": f"fc{index}", "call_id": call_id, "name": name, "arguments": ""}
        output.append({**item, "arguments": json.dumps(arguments)})
        place = {"item_id": item["id"], "output_index": index}
        events += [
            {"type": "response.output_item.added", "output_index": index, "item": item},
            *({"type": "response.function_call_arguments.delta", **place, "delta": piece} for piece in _cut(arguments)),
            {"type": "response.function_call_arguments.done", **place, "arguments": json.dumps(arguments)},
            {"type": "response.output_item.done", "output_index": index, "item": output[-1]},
        ]
    whole = {**response, "output": output}
    return whole, [*events, {"type": "response.completed", "response": whole}]


def script_anthropic():
    message = {"id": "1", "type": "message", "role": "assistant", "model": "any", "usage": _USAGE}
    blocks = [
        {"type": "server_tool_use", "id": "srvtoolu_1", "name": "web_search", "input": {"query": "parcel"}},
        {"type": "web_search_tool_result", "tool_use_id": "srvtoolu_1", "content": []},
        {"type": "text", "text": WORDS},
        *({"type": "tool_use", "id": call_id, "name": name, "input": arguments} for call_id, name, arguments in CALLS),
    ]
    events = [{"type": "message_start", "message": {**message, "content": []}}]
    for index, block in enumerate(blocks):
        start, deltas = block, []
        if "text" in block:
            start, deltas = {**block, "text": ""}, [{"type": "text_delta", "text": WORDS}]
        elif "input" in block:
            start = {**block, "input": {}}
            deltas = [{"type": "input_json_delta", "partial_json": piece} for piece in _cut(block["input"])]
        events += [
            {"type": "content_block_start", "index": index, "content_block": start},
            *({"type": "content_block_delta", "index": index, "delta": delta} for delta in deltas),
            {"type": "content_block_stop", "index": index},
        ]
    events += [
        {"type": "message_delta", "delta": {"stop_reason": "tool_use"}, "usage": _USAGE},
        {"type": "message_stop"},
    ]
    return {**message, "content": blocks, "stop_reason": "tool_use"}, events


def script_gemini():
    parts = [{"text": WORDS}, *({"functionCall": {"name": name, "args": arguments}} for _, name, arguments in CALLS)]
    whole, *chunks = (
        {"candidates": [{"content": {"role": "model", "parts": chosen}, "finishReason": "STOP"}]}
        for chosen in (parts, parts[:1], parts[1:])
    )
    return whole, chunks


def script_ollama():
    def make_response(*, done=False, **fields):
        return {"model": "any", "done": done, "message": {"role": "assistant", "content": "", **fields}}

    calls = [{"function": {"name": name, "arguments": arguments}} for _, name, arguments in CALLS]
    chunks = [make_response(content=WORDS), *(make_response(tool_calls=[call]) for call in calls)]
    return make_response(content=WORDS, tool_calls=calls, done=True), [*chunks, make_response(done=True)]


SCRIPTS = {
    "/mistral/": script_chat(is_mistral=True),
    "/chat/completions": script_chat(is_mistral=False),
    "/responses": script_responses(),
    "/v1/messages": script_anthropic(),
    "/models/": script_gemini(),
    "/api/chat": script_ollama(),
}
