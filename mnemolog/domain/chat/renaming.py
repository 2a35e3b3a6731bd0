"""Conversations are renamed with a system message that has a title and no text.

Titles therefore need no fact type of their own, and erasure, legal holds, undo, export and import treat them like any
message.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mnemolog.domain.aggregates.message import NewMessage
from mnemolog.domain.chat.speech import NO_WORDS


def make_renaming(title: str) -> NewMessage:
    """Return the message that gives its conversation a title."""
    return NewMessage(role="SYSTEM", content=NO_WORDS, title=title)


def is_renaming(row: Mapping[str, Any]) -> bool:
    """Return whether a row only renames its conversation. Such messages are not part of the transcript."""
    return row["content"] == NO_WORDS and row["role"] == "SYSTEM" and bool(row.get("title")) and not row.get("metadata")
