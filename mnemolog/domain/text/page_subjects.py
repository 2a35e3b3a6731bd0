"""Definitions of page and table row subjects, shared by the importer and recall."""

from __future__ import annotations

import re

LABEL_COLUMNS = ("title", "question", "questions")
"""These columns always come first in a shared row's text, and are shown without their names."""
SUBJECT = "imported_subject"
"""The metadata key for the subject that is prepended to a shared row's text. Releases up to 0.7.0 did not store it."""
_FOLDER_PAGES = frozenset(("index", "_index", "readme", "page", "+page"))
"""The file names that site generators use for a folder's index page."""
_GENERAL_NAMES = frozenset(("memory", "memories", "note", "notes", "untitled", "user", "agents", "claude", "gemini"))
_NOTION_ID = re.compile(r" [0-9a-f]{32}$")


def name_subject(stem: str, folder: str = "") -> str:
    """Derive a subject from a file name, or return "" for a generic name such as `MEMORY`."""
    name = _NOTION_ID.sub("", folder if stem.casefold() in _FOLDER_PAGES else stem)
    return "" if name.casefold() in _GENERAL_NAMES else name
