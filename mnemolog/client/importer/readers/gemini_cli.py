"""Gemini CLI's sessions in `~/.gemini/tmp`: one object with all messages, or a header and a line for each change."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from mnemolog.client.importer.fields import Fields, Source, as_dict, as_list, build_chat, find_name, parse_message
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped

_ROLES = {"user": "user", "gemini": "assistant"}
_FILE_CONTENTS = "\n--- Content from referenced files ---"


def begins(record: Fields) -> bool:
    """Tell whether a record is a session, or its header."""
    return "sessionId" in record and "projectHash" in record


def find_chat(record: Fields) -> str | None:
    """Return the same for all lines of a session."""
    del record
    return ""


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield each session in its last state."""
    starts = [number for number, row in enumerate(rows) if begins(row)]
    for start, end in zip(starts, [*starts[1:], len(rows)], strict=True):
        about, messages = _replay(rows[start:end])
        if about.get("kind") == "subagent":  # Its prompts are another agent's.
            yield Skipped(len(messages), cause="subagent")
            continue
        chat = {"id": about["sessionId"], "title": about.get("summary"), "created": about.get("startTime")}
        yield from build_chat(chat, [_parse_visible(message, source) for message in messages], source)


def _replay(rows: Sequence[Fields]) -> tuple[Fields, list[Fields]]:
    """Return the header and the messages after all changes. A later line with the same id replaces a message."""
    about: Fields = {}
    messages: dict[str, Fields] = {}
    for row in rows:
        if "$rewindTo" in row:
            while messages and messages.popitem()[0] != row["$rewindTo"]:
                pass
        elif "id" in row and not begins(row):
            messages[find_name(row, "id")] = row
        else:
            change = row if begins(row) else as_dict(row.get("$set"))
            about = {**about, **change}
            if "messages" in change:
                listed = map(as_dict, as_list(change["messages"]))
                messages = {find_name(message, "id") or str(n): message for n, message in enumerate(listed)}
    return about, list(messages.values())


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    role = _ROLES.get(find_name(message, "type"))
    if role is None:
        return Skipped()
    content = message.get("displayContent") or message.get("content")
    fields = {"role": role, "content": content, "timestamp": message.get("timestamp")}
    return parse_message(fields, source, lambda text: text.partition(_FILE_CONTENTS)[0])
