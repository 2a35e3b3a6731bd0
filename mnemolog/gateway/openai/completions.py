"""Read the answer in a chat completion, whole or streamed. Of several choices, the first counts."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from mnemolog.domain.model_apis.calls import list_calls
from mnemolog.domain.model_apis.parts import get_text
from mnemolog.domain.model_apis.replies import find_other_words
from mnemolog.domain.values.schema import Json

_DATA, _DONE = b"data:", b"[DONE]"
_REFUSAL, _ERROR = "content_filter", "error"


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

    def read_line(self, line: bytes) -> None:
        """Read a line of a stream, unless the answer has ended."""
        if self.has_ended or not line.startswith(_DATA):
            return
        data = line.removeprefix(_DATA).strip()
        if data == _DONE:
            self.has_ended = True
        elif isinstance(delta := self._read_choice(data).get("delta"), Mapping):
            self._calls_tool = self._calls_tool or bool(list_calls(delta))
            content = delta.get("content")
            text = "".join(get_text(part) or "" for part in (content if isinstance(content, list) else [content]))
            self._text += (text or find_other_words(delta)).encode("utf-16-le", "surrogatepass")

    def get_reply(self) -> Json | None:
        """Return the model's message, or None if it is broken or refused, or if its stream has called a tool."""
        if self.has_failed or self.is_refused or self._calls_tool:
            return None
        return self._message or {"role": "assistant", "content": self._text.decode("utf-16-le", "replace")}

    def _read_choice(self, data: bytes) -> Mapping[str, Any]:
        """Return the first choice of a response or a chunk, and note whether it ends the answer."""
        document: Any = None
        with suppress(ValueError, RecursionError):
            document = json.loads(data)
        if not isinstance(document, dict):
            return {}
        choices = document["choices"] if isinstance(document.get("choices"), list) else []
        choice: Json = next((one for one in choices if isinstance(one, dict) and not one.get("index")), {})
        reason = choice.get("finish_reason")
        self.has_failed = bool(document.get(_ERROR) or choice.get(_ERROR)) or reason == _ERROR
        self.is_refused = reason == _REFUSAL
        self.has_ended = self.has_failed or bool(reason)
        return choice
