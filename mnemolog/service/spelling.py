"""Suggest the intended name for an unknown argument."""

from __future__ import annotations

import difflib
import re
from collections.abc import Sequence

_MAX_NAME_CHARACTERS = 40
_SYNONYMS = (
    {"user", "userid", "username", "uid", "person", "personid", "owner", "invoker", "invokerid"},
    {"agent", "agentid", "agentname", "assistant", "assistantid"},
    {"text", "content", "memory"},
    {"query", "q", "search", "question"},
    {"limit", "top", "topk", "k", "n", "max", "maxresults", "size", "pagesize", "perpage"},
    {"last", "lastn", "latest", "tail"},
    {"where", "filter", "filters", "metadata"},
    {"after", "cursor", "next", "pagetoken", "offset", "skip", "page"},
    {"expected", "version", "expectedversion"},
    {"created", "createdat"},
)
"""Groups of names that memory services use for the same argument."""


def normalize_name(name: str) -> str:
    """Drop case, separators and everything from a dot or bracket on, so that `User-ID` equals `user_id[]`."""
    return re.sub(r"[.\[].*|[\W_]", "", name[:_MAX_NAME_CHARACTERS].lower())


def guess_name(name: str, known_names: Sequence[str]) -> str | None:
    """Return the known name that `name` resembles: another spelling, a synonym or a typo."""
    plain = normalize_name(name)
    by_plain = {normalize_name(candidate): candidate for candidate in known_names}
    if plain in by_plain:
        return by_plain[plain]
    synonyms = [candidate for group in _SYNONYMS if plain in group for candidate in by_plain if candidate in group]
    matches = synonyms or difflib.get_close_matches(plain, by_plain, n=1, cutoff=0.75)
    return by_plain[matches[0]] if matches else None


def describe_unknown(noun: str, name: str, known_names: Sequence[str]) -> str:
    """Return the message for a field or parameter that does not exist."""
    suggestion = guess_name(name, known_names)
    hint = f" (did you mean `{suggestion}`?)" if suggestion else ""
    return f"there is no such {noun}; valid names: {', '.join(known_names) or 'none'}{hint}"
