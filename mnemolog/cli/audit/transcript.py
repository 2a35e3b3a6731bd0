"""Print a user's past data as a readable table.

Stored text is confined to the last column, so it cannot be mistaken for another entry.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from mnemolog.audit.past.rows import PastRow
from mnemolog.audit.past.state_at import identify_lost
from mnemolog.cli.audit.served_state import Reading
from mnemolog.cli.terminal.growing_table import GrowingTable
from mnemolog.cli.terminal.tables import strip_controls
from mnemolog.domain.chat.bookkeeping import is_note
from mnemolog.domain.chat.renaming import is_renaming
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import extract_calls
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import from_text

_COLUMNS = ("Time (UTC)", "Where", "Speaker", "Text")
_SPACE = re.compile(r"[^\S ]")  # Matches whitespace such as tabs, which a table would show as control characters.


class _Line(NamedTuple):
    time: str = ""
    place: str = ""
    speaker: str = ""
    text: str = ""


async def print_transcript(reading: Reading, rows: Sequence[PastRow], as_of: int) -> None:
    """Print the memories, messages and events among the rows, and then the erased items. `as_of` is in µs."""
    session_names = {row.fields["id"]: row.fields["deduplication_key"] for row in rows if row.fields.get("named")}
    entries = sorted((row for row in rows if row.kind in {"memory", "message", "event"}), key=_get_sort_time)
    has_several_agents = len({row.fields["agent"] for row in entries if row.kind != "event"}) > 1

    table = GrowingTable(_COLUMNS)
    async for batch in reading.read(entries):
        table.print(list(_list_lines(batch, session_names, as_of, has_several_agents=has_several_agents)))
    if table.is_empty:
        sys.stdout.write("No memories, messages or events are left from that time.\n")

    if erasures := dict.fromkeys(_describe_erased(lost.to_json(), session_names) for lost in reading.state.lost):
        sys.stdout.write("\nErased since:\n")
        sys.stdout.writelines(f"  {strip_controls(erasure)}\n" for erasure in erasures)
    sys.stdout.write("\nAdd --json for ids, metadata, spaces and tokens. An earlier --as-of lists earlier erasures.\n")


def _get_sort_time(row: PastRow) -> int:
    return row.created if row.own_time is None else row.own_time


def _list_lines(
    rows: Sequence[PastRow], session_names: Mapping[str, str], as_of: int, *, has_several_agents: bool
) -> Iterator[_Line]:
    for row in map(PastRow.to_json, rows):
        if row["kind"] == "memory":
            yield from _lay_out(row, _name_memory(row, as_of), [(row["agent"], row["content"])])
        elif row["kind"] == "message" and not is_note(row):
            agent = f" with {row['agent']}" if has_several_agents else ""
            yield from _lay_out(row, f"conversation {row['group']}{agent}", _list_utterances(row))
        elif row["kind"] == "event":
            yield from _lay_out_event(row, session_names)


def _lay_out_event(row: Json, session_names: Mapping[str, str]) -> Iterator[_Line]:
    place = _name_event(row["session"], row["sequence"], session_names)
    emitter = row["emitter"].get("id") or row["emitter"]["type"]
    body = canonical_json.text(row["body"]) if row["body"] else ""
    # Use the same field names as for a memory.
    times = {"created": row.get("stored", row["created"]), "updated": row["created"]}
    return _lay_out(row | times, place, [(emitter, f"{row['type']} {body}")])


def _name_event(session: str, sequence: int | str, session_names: Mapping[str, str]) -> str:
    return f"session {session_names.get(session, session)}, event {sequence}"


def _lay_out(row: Json, place: str, utterances: Sequence[tuple[str, str]]) -> Iterator[_Line]:
    lines = [
        _Line(speaker="" if number else speaker, text=_SPACE.sub(" ", line))
        for speaker, text in utterances
        for number, line in enumerate(text.splitlines() or [""])
    ]

    time = _find_own_time(row)
    yield lines[0]._replace(time=_format_time(time), place=place)
    yield from lines[1:]

    if time != row["created"]:
        yield _Line(_format_time(row["created"]), "  (stored)")
    if row.get("updated", row["created"]) != row["created"]:
        yield _Line(_format_time(row["updated"]), "  (last changed)")
    if row.get("withdrawn"):
        yield _Line(place="  (withdrawn)")


def _find_own_time(row: Json) -> str:
    """Return an entry's original time, which for backfilled entries is earlier than when it was stored."""
    return str(next(row[name] for name in ("said", "dated", "known", "occurred", "created") if name in row))


def _name_memory(row: Json, as_of: int) -> str:
    has_expired = row.get("expires") and from_text(row["expires"]) <= as_of
    kind = "retired memory" if row.get("retired") or has_expired else "memory"
    return f"{kind} {row['key']}" if row.get("key") else kind


def _list_utterances(message: Json) -> list[tuple[str, str]]:
    if is_renaming(message):
        return [("new title", message["title"])]

    role = message["role"].lower()
    speaker = f"{role} {message['name']}" if message.get("name") else role
    calls = [("tool call", f"{call.name}({call.arguments})") for call in extract_calls(message["metadata"])]
    own = (calls or [(speaker, "")]) if message["content"] == NO_WORDS else [(speaker, message["content"]), *calls]
    return [*_list_instructions(message, after=False), *own, *_list_instructions(message, after=True)]


def _list_instructions(message: Json, *, after: bool) -> list[tuple[str, str]]:
    """Return the system messages that were published before or after a message."""
    entries = [entry for entry in message.get("system", ()) if bool(entry.get("after")) == after]
    return [(f"{entry['role']} (published)", entry.get("text", "(erased)")) for entry in entries]


def _describe_erased(lost: Json, session_names: Mapping[str, str]) -> str:
    kind, identifier = identify_lost(lost["stream"], lost["subject"])
    session, _, sequence = identifier.partition("/")
    item = _name_event(session, sequence, session_names) if kind == "event" else f"{kind} {identifier}"

    erasure = lost["erased"]
    parts = [f"{_format_time(erasure['time'])} {item}, by {erasure['actor']}"]
    if not lost["sure"]:
        parts.append("may have been written later")
    if not lost["ownerKnown"]:
        parts.append("may have been another user's")
    return "; ".join(parts)


def _format_time(timestamp: str) -> str:
    return timestamp.partition(".")[0].replace("T", " ")
