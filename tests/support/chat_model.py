"""A scripted OpenAI-compatible model for the chat route, which records its requests."""

from __future__ import annotations

import json
from contextlib import contextmanager, suppress

from tests.support.web import served

KEY = "made-up-model-key"


def format_event(delta, finish_reason=None):
    chunk = {"id": "1", "choices": [{"index": 0, "delta": delta, "finish_reason": finish_reason}]}
    return f"data: {json.dumps(chunk)}\n\n".encode()


def start_stream(request):
    request.send_response(200)
    request.send_header("content-type", "text/event-stream")
    request.end_headers()


class ChatModel:
    """Replies with the next entry of `script`: a text, a message, a status code, or a function of the request.

    A function can write the response itself, or return one of the other values.
    """

    def __init__(self):
        self.url, self.script, self.requests = "", [], []

    @property
    def messages(self):
        return self.requests[-1].body["messages"]

    def answer(self, request):
        request.body = json.loads(request.said() or "{}")
        self.requests.append(request)
        if request.command == "GET":
            request.reply(json.dumps({"object": "list", "data": [{"id": "small", "object": "model"}]}).encode())
            return
        reply = self.script.pop(0) if self.script else "Noted."
        with suppress(ConnectionError):
            reply = reply(request) if callable(reply) else reply
            if isinstance(reply, int):
                self._refuse(request, reply)
            elif reply is not None:
                self._complete(request, {"content": reply} if isinstance(reply, str) else reply)

    def _refuse(self, request, status):
        request.send_response(status)
        request.send_header("retry-after", "7")
        request.send_header("set-cookie", "session=of-the-operator")
        request.end_headers()
        request.wfile.write(json.dumps({"error": {"message": f"No, {request.headers['authorization']}"}}).encode())

    def _complete(self, request, message):
        reason = "tool_calls" if "tool_calls" in message else "stop"
        if not request.body.get("stream"):
            choice = {"index": 0, "message": {"role": "assistant", **message}, "finish_reason": reason}
            request.reply(json.dumps({"id": "1", "choices": [choice]}).encode())
            return
        start_stream(request)
        text, calls = message.get("content") or "", message.get("tool_calls", [])
        deltas = [{"role": "assistant"}, {"content": text[:3]}, {"content": text[3:]}]
        deltas += [{"tool_calls": [{"index": index, **call}]} for index, call in enumerate(calls)]
        request.wfile.write(b"".join([*map(format_event, deltas), format_event({}, reason), b"data: [DONE]\n\n"]))


@contextmanager
def serve_chat_model():
    model = ChatModel()
    with served(lambda request: model.answer(request)) as url:  # noqa: PLW0108 -- it becomes a method of the request
        model.url = f"{url}/v1"
        yield model
