"""A conversation is renamed by a system message that has a title and no words.

So a title needs no fact of its own: erasure, legal holds, undo, export and import treat it like any message.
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
    """Tell whether a message's row only renames its conversation. Such a message is no part of the transcript."""
    return row["content"] == NO_WORDS and row["role"] == "SYSTEM" and bool(row.get("title")) and not row.get("metadata")
