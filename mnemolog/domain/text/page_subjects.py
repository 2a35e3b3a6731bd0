"""The subjects of imported pages and table rows, on which their import and their recall agree."""

from __future__ import annotations

import re

LABEL_COLUMNS = ("title", "question", "questions")
"""The columns of a table that begin the text of a shared row wherever they are, and without their names."""
SUBJECT = "imported_subject"
"""Metadata of a shared row: the words before its own text. Releases up to 0.7.0 did not store it."""
_FOLDER_PAGES = frozenset(("index", "_index", "readme", "page", "+page"))
"""The names that site generators give to the page of a folder."""
_GENERAL_NAMES = frozenset(("memory", "memories", "note", "notes", "untitled", "user", "agents", "claude", "gemini"))
_NOTION_ID = re.compile(r" [0-9a-f]{32}$")


def name_subject(stem: str, folder: str = "") -> str:
    """Return the subject that a file's name gives to its text, or "" for a general name such as `MEMORY`."""
    name = _NOTION_ID.sub("", folder if stem.casefold() in _FOLDER_PAGES else stem)
    return "" if name.casefold() in _GENERAL_NAMES else name
