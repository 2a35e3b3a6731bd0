"""A local server that returns one answer with reasoning, in each model API's wire format.

If a request defines tools but contains no tool result, the server returns tool calls instead.
"""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.model_clients import scripted_calls

PIECES = ["Your word", " is hun", "ter", "2.\n", "Grüße!"]
ANSWER = "".join(PIECES)
THOUGHT = "Let me ponder."


def script_chat(*, is_mistral):
    head = {"id": "1", "created": 17, "model": "any"}
    usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
    if is_mistral:
        thinking = {"type": "thinking", "thinking": [{"type": "text", "text": THOUGHT}]}
        opening = {"role": "assistant", "content": [thinking]}
        message = {**opening, "content": [thinking, {"type": "text", "text": ANSWER}], "prefix": False}
    else:
        opening = {"role": "assistant", "reasoning_content": THOUGHT}
        message = {**opening, "content": ANSWER, "extra_content": {"google": {"thought_signature": "c2ln"}}}
    choices = [{"index": 0, "message": message, "finish_reason": "stop"}]
    steps = [(opening, None), *(({"content": piece}, None) for piece in PIECES), ({}, "stop")]
    head_of_chunk = {**head, "object": "chat.completion.chunk"}
    chunks = [
        {**head_of_chunk, "choices": [{"index": 0, "delta": delta, "finish_reason": reason}]} for delta, reason in steps
    ]
    chunks.append({**head_of_chunk, "choices": [], "usage": usage})
    return {**head, "object": "chat.completion", "choices": choices, "usage": usage}, chunks


def script_responses():
    part = {"type": "output_text", "text": ANSWER, "annotations": []}
    reasoning = {"type": "reasoning", "id": "r", "summary": [{"type": "summary_text", "text": THOUGHT}]}
    message = {"type": "message", "id": "m", "role": "assistant", "status": "completed", "content": [part]}
    response = {"id": "1", "object": "response", "created_at": 17, "text": {"format": {"type": "text"}}}
    whole = {**response, "output": [reasoning, message]}
    place = {"item_id": "m", "output_index": 1, "content_index": 0}
    return whole, [
        {"type": "response.created", "response": {**response, "output": []}},
        {"type": "response.output_item.added", "output_index": 0, "item": reasoning},
        {"type": "response.reasoning_summary_text.delta", "output_index": 0, "delta": THOUGHT},
        {"type": "response.output_item.added", "output_index": 1, "item": {**message, "content": []}},
        {"type": "response.content_part.added", **place, "part": {**part, "text": ""}},
        *({"type": "response.output_text.delta", **place, "delta": piece} for piece in PIECES),
        {"type": "response.output_text.done", **place, "text": ANSWER},
        {"type": "response.completed", "response": whole},
    ]


def script_anthropic():
    usage = {"input_tokens": 1, "output_tokens": 1}
    message = {"id": "1", "type": "message", "role": "assistant", "model": "any", "usage": usage}
    thinking, text = {"type": "thinking", "thinking": THOUGHT, "signature": "c2ln"}, {"type": "text", "text": ANSWER}
    deltas = [{"type": "text_delta", "text": piece} for piece in PIECES]
    return {**message, "content": [thinking, text], "stop_reason": "end_turn"}, [
        {"type": "message_start", "message": {**message, "content": []}},
        {"type": "content_block_start", "index": 0, "content_block": {**thinking, "thinking": ""}},
        {"type": "content_block_delta", "index": 0, "delta": {"type": "thinking_delta", "thinking": THOUGHT}},
        {"type": "content_block_stop", "index": 0},
        {"type": "content_block_start", "index": 1, "content_block": {**text, "text": ""}},
        *({"type": "content_block_delta", "index": 1, "delta": delta} for delta in deltas),
        {"type": "content_block_stop", "index": 1},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": usage},
        {"type": "message_stop"},
    ]


def script_gemini():
    parts = [{"text": THOUGHT, "thought": True}, *({"text": piece, "thoughtSignature": "/v8A"} for piece in PIECES)]
    whole, *chunks = (
        {"candidates": [{"content": {"role": "model", "parts": chosen}}], "modelVersion": "any"}
        for chosen in (parts, *([part] for part in parts))
    )
    return whole, [*chunks, {"candidates": [{"finishReason": "STOP"}], "usageMetadata": {"totalTokenCount": 2}}]


def script_ollama():
    def make_response(*, done=False, **fields):
        return {"model": "any", "done": done, "message": {"role": "assistant", "content": "", **fields}}

    chunks = [make_response(thinking=THOUGHT), *(make_response(content=piece) for piece in PIECES)]
    return make_response(content=ANSWER, thinking=THOUGHT, done=True), [*chunks, make_response(done=True)]


SCRIPTS = {
    "/mistral/": script_chat(is_mistral=True),
    "/chat/completions": script_chat(is_mistral=False),
    "/responses": script_responses(),
    "/v1/messages": script_anthropic(),
    "/models/": script_gemini(),
    "/api/chat": script_ollama(),
}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append(request)
        needs_result = request.get("tools") and scripted_calls.RESULT not in json.dumps(request)
        scripts = scripted_calls.SCRIPTS if needs_result else SCRIPTS
        whole, chunks = next(script for path, script in scripts.items() if path in self.path)
        if not request.get("stream") and "streamGenerate" not in self.path:
            media_type, body = "application/json", json.dumps(whole)
        elif self.path == "/api/chat":
            media_type, body = "application/x-ndjson", "".join(f"{json.dumps(chunk)}\n" for chunk in chunks)
        else:
            media_type, body = "text/event-stream", "".join(map(_format_event, chunks))
            body += "data: [DONE]\n\n" if "/chat/completions" in self.path else ""
        self.send_response(200)
        self.send_header("content-type", media_type)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


def _format_event(chunk):
    return (f"event: {chunk['type']}\n" if "type" in chunk else "") + f"data: {json.dumps(chunk)}\n\n"


@contextmanager
def serve_apis():
    """Yield the server's address, and a list that collects its requests."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", server.requests
        finally:
            server.shutdown()
