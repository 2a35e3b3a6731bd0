"""Extract text from a stream as it arrives, so that readers see the same text that will be stored."""

from __future__ import annotations

from typing import Any

from mnemolog.domain.chat.model_apis.events import join_pieces
from mnemolog.domain.chat.model_apis.streams import MessageBreaks, read_piece
from mnemolog.domain.chat.speech import split_leading_reasoning

_LONGEST_TAG = len("<reasoning>")


class LiveWords:
    """Collects the displayable text of a turn's replies, separated by blank lines.

    A leading `<think>` block is omitted, and half of a surrogate pair is buffered until the rest arrives.
    """

    def __init__(self) -> None:
        self._buffer = ""  # text that has arrived, but cannot be shown yet
        self._separator = ""  # a blank line before the next text, once a reply has been shown
        self._breaks = MessageBreaks()
        self._has_begun = False
        self._is_in_reasoning = False

    @property
    def has_begun(self) -> bool:
        """Whether any text from the current reply has been returned."""
        return self._has_begun

    def add(self, chunk: Any) -> list[str]:
        """Add a chunk, and return any text that can now be shown."""
        piece = self._breaks.separate(chunk, read_piece(chunk))
        self._buffer += piece
        if not self._has_begun:
            self._skip_reasoning(piece)
        if not self._has_begun or not self._buffer or "\ud800" <= self._buffer[-1] <= "\udbff":
            return []

        words, self._buffer = join_pieces([self._buffer]), ""
        return self._separate(words)

    def skip_reply(self) -> None:
        """Treat the current reply as already shown, because it repeats an earlier one."""
        self._buffer, self._has_begun = "", True

    def end(self, stored_text: str) -> list[str]:
        """Finish the reply, and return any text that has not been shown yet.

        If no text was streamed, this is the whole of `stored_text`.
        """
        rest = join_pieces([self._buffer]) if self._has_begun else stored_text
        pieces = self._separate(rest) if rest else []
        if self._has_begun or rest:
            self._separator = "\n\n"
        self._buffer, self._has_begun, self._is_in_reasoning = "", False, False
        self._breaks = MessageBreaks()
        return pieces

    def _separate(self, words: str) -> list[str]:
        separator, self._separator = self._separator, ""
        return [separator + words]

    def _skip_reasoning(self, piece: str) -> None:
        """Remove leading reasoning from the buffer once the actual answer starts."""
        # Only rescan the buffer if a closing tag may have arrived, to avoid quadratic time.
        if self._is_in_reasoning and ">" not in piece:
            return

        reasoning, speech = split_leading_reasoning(self._buffer)
        self._is_in_reasoning = bool(reasoning) and not speech and not self._buffer.rstrip().endswith(">")

        start = speech.lstrip()
        may_become_tag = start.startswith("<") and len(start) < _LONGEST_TAG
        if start and not may_become_tag:
            self._buffer, self._has_begun = speech, True
