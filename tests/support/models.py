"""A scripted language model: a local server that speaks OpenAI's protocol."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from typing import Any

from mnemolog.extraction.controls import _EASY_PAIRS, _HARD_PAIRS
from tests.support.web import WebRequest, served

TOKENS = 100
Reply = Callable[[BaseHTTPRequestHandler], None]


class Model:
    """Records its requests, and answers with `says`: a list of memories, or a function that writes the response.

    With `passes_controls`, it answers control questions correctly without recording them, regardless of `says`.
    """

    def __init__(self, *, passes_controls: bool = False) -> None:
        """Return no memories by default."""
        self.url = ""
        self.passes_controls = passes_controls
        self.asked: list[tuple[dict[str, str], dict[str, Any]]] = []
        self.says: list[tuple[str, list[int]]] | Reply = []
        self.before: Callable[[], None] = lambda: None

    def reset(self):
        """Switch to `take_notes`, and clear the recorded requests."""
        self.asked, self.says, self.before = [], take_notes, lambda: None
        return self

    def once(self, action):
        """Run `action` once, before the next request is answered."""

        def before():
            self.before = lambda: None
            action()

        self.before = before

    @property
    def questions(self):
        return [body["messages"][-1]["content"] for _, body in self.asked]

    def answer(self, handler: BaseHTTPRequestHandler) -> None:
        """Answer a request."""
        body = handler.body = json.loads(handler.rfile.read(int(handler.headers["content-length"])))
        if self.passes_controls and tuple(read_pair(handler) or ()) in {*_EASY_PAIRS, *_HARD_PAIRS}:
            confirm(handler, agrees=False)
            return

        self.asked.append(({name.lower(): value for name, value in handler.headers.items()}, body))
        says = self.says
        self.before()
        if callable(says):
            says(handler)
        else:
            said(handler, json.dumps({"memories": [{"text": text, "events": events} for text, events in says]}))


def read_pair(handler):
    """Return the old and new note from a pairwise comparison request, or None for other requests."""
    question = handler.body["messages"][-1]["content"]
    return [line[5:] for line in question.split("\n")] if question.startswith("Old: ") else None


def confirm(handler, *, agrees):
    """Answer a pairwise comparison request."""
    ((name, field),) = handler.body["response_format"]["json_schema"]["schema"]["properties"].items()
    keeping, retiring = field["enum"]
    said(handler, json.dumps({name: retiring if agrees else keeping}))


def take_notes(handler):
    """Note each user sentence that starts with "I" or "My". It replaces any note with the same first three words."""
    if pair := read_pair(handler):
        old, new = (note.split()[:4] for note in pair)
        confirm(handler, agrees=old == new)
        return
    lines = [json.loads(line) for line in handler.body["messages"][-1]["content"].splitlines()]
    if "new" in lines[0]:
        answer = {
            line["number"]: next(
                (to for to, old in line["old"].items() if old.split()[:4] == line["new"].split()[:4]), "none"
            )
            for line in lines
        }
    else:
        texts = " ".join(line["text"] for line in lines if line["by"] == "user")
        answer = {"memories": [f"Noted: {sentence}" for sentence in re.findall(r"\b(?:I|My) [^.?]+\.", texts)]}
    said(handler, json.dumps(answer))


def chat(handler, text="Noted."):
    """Reply as a chat model: call the last tool after a user message, or else return the text.

    Streams call no tools.
    """
    body = handler.body
    if body.get("tools") and body["messages"][-1]["role"] == "user" and not body.get("stream"):
        tool = body["tools"][-1]["function"]
        parameters = tool.get("parameters", {}).get("properties", {})
        arguments = {name: 7 if schema.get("type") == "integer" else text for name, schema in parameters.items()}
        function = {"name": tool["name"], "arguments": json.dumps(arguments)}
        call = {"id": f"call-{len(body['messages'])}", "type": "function", "function": function}
        choice = {"message": {"role": "assistant", "tool_calls": [call]}, "finish_reason": "tool_calls"}
        written(handler, 200, json.dumps({"choices": [choice]}).encode())
    elif body.get("stream"):
        choices = [*({"delta": {"content": letter}} for letter in text), {"delta": {}, "finish_reason": "stop"}]
        chunks = (json.dumps({"choices": [choice]}) for choice in choices)
        written(handler, 200, "".join(f"data: {chunk}\n\n" for chunk in chunks).encode())
    else:
        said(handler, text)


def said(handler: BaseHTTPRequestHandler, content: object, finish_reason: str = "stop") -> None:
    """Respond with a chat completion that has this content."""
    choice = {"message": {"role": "assistant", "content": content}, "finish_reason": finish_reason}
    written(handler, 200, json.dumps({"choices": [choice], "usage": {"total_tokens": TOKENS}}).encode())


def written(handler: BaseHTTPRequestHandler, status: int, body: bytes, **headers: str) -> None:
    """Write a raw response."""
    handler.send_response(status)
    for name, value in {"content-length": str(len(body)), **headers}.items():
        handler.send_header(name, value)
    handler.end_headers()
    handler.wfile.write(body)


@contextmanager
def serving(*, passes_controls: bool = False) -> Iterator[Model]:
    """Serve a fake model on a free local port."""
    model = Model(passes_controls=passes_controls)

    def answer(request: WebRequest) -> None:
        if request.path != "/v1/chat/completions":
            written(request, 404, b"")
            return
        try:
            model.answer(request)
        except OSError:  # the client has disconnected
            request.close_connection = True

    with served(answer) as url:
        model.url = f"{url}/v1"
        yield model
