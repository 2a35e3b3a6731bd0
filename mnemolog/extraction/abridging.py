"""Shorten long assistant answers, which would otherwise account for most of the cost of learning.

Nothing is learned from an answer, but it gives context for the user's reply. Replies usually refer to the end of the
answer or to an option ("the second one"), so we keep the end and an outline of the rest. A short reply such as "OK, do
that" could refer to anything, so in that case we keep the whole answer.
"""

from __future__ import annotations

import re

from mnemolog.projections.words.content_words import split_sentences

_END_BYTES = _OUTLINE_BYTES = 500
_MIN_ENTRY_BYTES, _MAX_ENTRY_BYTES = 30, 150
_SHORT_REPLY_BYTES = 160
_GAP = "…"
_CODE_BLOCK = re.compile(r"```.*?(?:```|\Z)", re.DOTALL)
_TITLE = re.compile(r"#|\*\*|\(?\w\w?[.)]\s")
"""The start of a heading or a numbered item: "## Redis", "**Redis**", "2. Redis" or "b) Redis"."""


def abridge_answer(answer: str, reply: str) -> str:
    """Shorten an answer, keeping enough to understand the user's `reply`. Pass "" if there is no reply."""
    encoded = answer.encode()
    if len(encoded) <= _END_BYTES + _OUTLINE_BYTES or _is_short_answer(reply):
        return answer

    start = encoded[:-_END_BYTES].decode(errors="ignore")
    return "\n".join([*_make_outline(start), _GAP + answer[len(start) :]])


def _is_short_answer(reply: str) -> bool:
    """Return whether a reply is short and is not just a question, such as "How do I install it?"."""
    if len(reply.encode()) > _SHORT_REPLY_BYTES:
        return False
    sentences = filter(None, map(str.strip, split_sentences(reply)))
    return any(not sentence.endswith(("?", "\uff1f")) for sentence in sentences)


def _make_outline(text: str) -> list[str]:
    """Return the start of each unindented line, excluding code. If there are too many, keep only the headings."""
    lines = [line for line in _CODE_BLOCK.sub("", text).splitlines() if line[:1].strip()]
    most_entries = _OUTLINE_BYTES // _MIN_ENTRY_BYTES
    if len(lines) > most_entries:
        lines = [line for line in lines if _TITLE.match(line)] or lines

    entries = lines[:most_entries]
    size = min(_OUTLINE_BYTES // max(len(entries), 1), _MAX_ENTRY_BYTES)
    return [_keep_start(entry, size) for entry in entries]


def _keep_start(text: str, size: int) -> str:
    start = text.encode()[:size].decode(errors="ignore")
    return text if start == text else start + _GAP
