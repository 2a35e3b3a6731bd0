"""Read the answer in a chat completion, whole or streamed. Of several choices, the first counts."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from mnemolog.domain.model_apis.calls import list_calls
from mnemolog.domain.model_apis.parts import get_text
from mnemolog.domain.model_apis.replies import find_other_words
from mnemolog.domain.values.schema import Json

_DATA, _DONE = b"data:", b"[DONE]"
_REFUSAL, _ERROR = "content_filter", "error"
# Three searches for a literal prefix are several times faster than one for their alternation.
_END_SIGNS = (re.compile(rb'finish_reason"\s*:\s*"[^"]'), re.compile(rb'error"'), re.compile(rb"\[DONE\]"))


def find_possible_end(lines: bytes) -> int:
    """Return the offset of the first line that may end an answer, or else the length. No JSON is parsed."""
    starts = [match.start() for sign in _END_SIGNS if (match := sign.search(lines))]
    return lines.rfind(b"\n", 0, min(starts)) + 1 if starts else len(lines)


class Completion:
    """What a response has shown so far. Of a stream, only the answer's text is kept."""

    def __init__(self) -> None:
        self.has_ended = False
        self.has_failed = False
        self.is_refused = False
        self._calls_tool = False
        self._message: Json | None = None
        self._text = bytearray()  # As UTF-16, since a stream may split a surrogate pair.

    def read_whole(self, body: bytes) -> None:
        """Read a response that is not a stream."""
        message = self._read_choice(body).get("message")
        self._message = message if isinstance(message, dict) else None
        self.has_ended = True

    def read_lines(self, lines: bytes) -> bool:
        """Read whole lines of a stream up to the answer's end, and tell whether that has come."""
        for line in lines.splitlines():
            if not self.has_ended and line.startswith(_DATA):
                self._read_event(line.removeprefix(_DATA).strip())
        return self.has_ended

    def get_reply(self) -> Json | None:
        """Return the model's message, or None if it is broken or refused, or if its stream has called a tool."""
        if self.has_failed or self.is_refused or self._calls_tool:
            return None
        return self._message or {"role": "assistant", "content": self._text.decode("utf-16-le", "replace")}

    def _read_event(self, data: bytes) -> None:
        if data == _DONE:
            self.has_ended = True
        elif isinstance(delta := self._read_choice(data).get("delta"), dict):
            self._text += self._read_delta(delta).encode("utf-16-le", "surrogatepass")

    def _read_delta(self, delta: Json) -> str:
        """Return the words of a delta, and note whether it calls a tool."""
        content = delta.get("content")
        if len(delta) == 1 and isinstance(content, str):  # Nearly every event has just a piece of text.
            return content
        self._calls_tool = self._calls_tool or bool(list_calls(delta))
        text = "".join(get_text(part) or "" for part in (content if isinstance(content, list) else [content]))
        return text or find_other_words(delta)

    def _read_choice(self, data: bytes) -> Mapping[str, Any]:
        """Return the first choice of a response or a chunk, and note whether it ends the answer."""
        try:
            document = json.loads(data)
        except (ValueError, RecursionError):
            return {}
        if not isinstance(document, dict):
            return {}
        choices = document["choices"] if isinstance(document.get("choices"), list) else []
        choice: Json = next((one for one in choices if isinstance(one, dict) and not one.get("index")), {})
        reason = choice.get("finish_reason")
        self.has_failed = bool(document.get(_ERROR) or choice.get(_ERROR)) or reason == _ERROR
        self.is_refused = reason == _REFUSAL
        self.has_ended = self.has_failed or bool(reason)
        return choice
