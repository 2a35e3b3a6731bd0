"""Claude Code's transcripts in `~/.claude/projects`: a line for each step, linked to the step before it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    build_chat,
    find_name,
    parse_message,
)
from mnemolog.client.importer.items import ExportedMessage, Item

_TAGS = r"system-reminder|(?:local-)?command-[a-z]+|ide_[a-z_]+|bash-std[a-z]+|task-notification"
_INJECTED = re.compile(
    rf"^\s{{0,40}}<({_TAGS})>.*?(?:</\1>|\Z)|^\[Request interrupted by user[^\]\n]*\]", re.DOTALL | re.MULTILINE
)
_INTERNAL = ("isMeta", "isCompactSummary", "isApiErrorMessage")
_TITLES = ("customTitle", "aiTitle", "summary")


def find_chat(record: Fields) -> str | None:
    """Return the same for all lines of a transcript, as a title's line need not name its session."""
    step = "parentUuid" in record or ("type" in record and isinstance(record.get("message"), dict))
    return "" if step or record.get("type") in ("summary", "custom-title", "ai-title") else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield what the person typed and read in each session, without what they have rewound."""
    sessions: dict[str, list[Fields]] = {}
    for row in rows:
        if ("message" in row or "uuid" in row) and not row.get("isSidechain"):
            sessions.setdefault(find_name(row, "sessionId"), []).append(row)
    title = next((find_name(row, field) for field in _TITLES for row in reversed(rows) if field in row), "")
    for name, steps in sessions.items():
        yield from build_chat({"id": name, "title": title}, list(_parse_current(steps, source)), source)


def _parse_current(steps: Sequence[Fields], source: Source) -> Iterator[ExportedMessage | None]:
    # Parallel tools fork the tree, too. Only a second prompt at the same step ends a branch.
    parsed = [(step, _parse_step(step, source)) for step in steps]
    prompts = {find_name(step, "parentUuid"): step for step, message in parsed if message and message.role == "user"}
    rewound: set[str] = set()
    for step, message in parsed:
        parent = find_name(step, "parentUuid")
        if parent and (parent in rewound or (message and message.role == "user" and prompts[parent] is not step)):
            rewound.add(find_name(step, "uuid"))
        else:
            yield message


def _parse_step(step: Fields, source: Source) -> ExportedMessage | None:
    message = as_dict(step.get("message"))
    if any(map(step.get, _INTERNAL)) or message.get("model") == "<synthetic>":
        return None
    fields = {**message, "timestamp": step.get("timestamp")}
    return parse_message(fields, source, lambda text: _INJECTED.sub("", text).strip())
