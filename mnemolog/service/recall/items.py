"""Convert hits to candidate lines for packing, and packed lines to context items."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import cast

from mnemolog.domain.chat.steps import is_step
from mnemolog.domain.ports.queries import MemoryRow, MessageRow, date_memory, get_kind, get_version
from mnemolog.domain.ports.search import RankedMessage, Source
from mnemolog.domain.sharing import SHARED_LABEL, is_shared
from mnemolog.domain.values.times import to_text
from mnemolog.recall.memories.handbook import find_headings, name_note
from mnemolog.recall.packing.context import Candidates, PackedContext
from mnemolog.recall.packing.lines import ContextLine
from mnemolog.recall.planning.thread import may_resume
from mnemolog.service.conversations.models import Role
from mnemolog.service.recall.hits import Hits, QueryHits, get_hit_id
from mnemolog.service.recall.models import ContextItem

Corrections = Mapping[str, Sequence[MemoryRow]]


def make_candidates(hits: Hits, corrections: Corrections, searches: Sequence[QueryHits], turn: str) -> Candidates:
    """Convert the hits to candidate lines. Each line keeps the query that found it, for choosing a passage."""
    found_by = _map_queries(searches)
    memories = [_make_memory_line(hit.memory, hit.score, found_by[get_hit_id(hit)]) for hit in hits.memories]
    messages: dict[Source, list[ContextLine]] = {"match": [], "statement": [], "ending": [], "recent": []}
    for hit in hits.messages:
        messages[hit.source].append(_make_message_line(hit, corrections, found_by.get(get_hit_id(hit), turn)))

    # Standing instructions never displace other pins. One that does not fit can still be found by searching.
    wishes = sorted(filter(_is_wish, reversed(hits.pinned)), key=date_memory, reverse=True)
    return Candidates(
        pinned=[_make_memory_line(row, 0.0, turn) for row in _sort_pins(hits)],
        wishes=[_make_memory_line(row, 0.0, turn) for row in wishes],
        memories=[line for line in memories if line.speaker != SHARED_LABEL],
        shared=[line for line in memories if line.speaker == SHARED_LABEL],
        messages=messages["match"],
        statements=messages["statement"],
        ending=messages["ending"],
        recent=messages["recent"],
        may_resume=may_resume(turn),
    )


def _map_queries(searches: Sequence[QueryHits]) -> dict[str, str]:
    """Map each hit to the query that found it. The turn's own query wins, because it may have changed the subject."""
    found_by: dict[str, str] = {}
    for search in reversed(searches):
        found_by.update((hit.memory["id"], search.text) for hit in (*search.memories, *search.shared))
        found_by.update((hit.message["id"], search.text) for hit in search.messages)
    return found_by


def _sort_pins(hits: Hits) -> list[MemoryRow]:
    """Return the pins other than standing instructions, with the user's own first and then by match score."""
    scores = {hit.memory["id"]: hit.score for hit in hits.memories}
    pins = [row for row in hits.pinned if not _is_wish(row)]
    return sorted(pins, key=lambda row: (is_shared(row), -scores.get(row["id"], 0.0)))


def _is_wish(row: MemoryRow) -> bool:
    return get_kind(row) == "wish" and not is_shared(row)


def _make_memory_line(row: MemoryRow, score: float, query: str) -> ContextLine:
    origin = row["id"], date_memory(row), row["created"]
    if is_shared(row):
        return ContextLine(*origin, SHARED_LABEL, row["content"], score, query=query, headings=find_headings(row))
    return ContextLine(*origin, "memory", row["content"], score, query=query, name=name_note(row))


def _make_message_line(hit: RankedMessage, corrections: Corrections, query: str) -> ContextLine:
    row = hit.message
    return ContextLine(
        row["id"],
        row.get("said", row["created"]),
        row["created"],
        row["role"].lower(),
        row["content"],
        hit.score,
        chat=(row["agent"], row["group"]),
        name=row.get("name", ""),
        outdated=row["id"] in corrections,
        corrections=[(memory["id"], memory["content"]) for memory in corrections.get(row["id"], ())],
        number=row["number"],
        question=row.get("question"),
        query=query,
        is_step="question" in row and is_step(row),
        whole=hit.whole,
        repeats=hit.repeats,
        only_with=hit.only_with,
    )


def describe_lines(block: PackedContext, hits: Hits, corrections: Corrections) -> list[ContextItem]:
    """Return an item for each line. Corrections without their own line follow the message that they correct."""
    memory_rows = {row["id"]: row for row in (*hits.pinned, *(hit.memory for hit in hits.memories))}
    message_rows = {hit.message["id"]: hit.message for hit in hits.messages}
    described = {line.id for line in block.lines}
    items = []
    for line in block.lines:
        if line.id in memory_rows:
            items.append(_describe_memory(memory_rows[line.id], line.text))
            continue

        items.append(_describe_message(message_rows[line.id], line))
        for row in corrections.get(line.id, ()):
            if row["id"] not in described:
                described.add(row["id"])
                items.append(_describe_memory(row, row["content"]))
    return items


def _describe_memory(row: MemoryRow, text: str) -> ContextItem:
    return ContextItem(
        id=row["id"],
        version=get_version(row),
        kind="memory",
        text=text,
        created=to_text(date_memory(row)),
        agent=row["agent"],
        pinned=bool(row.get("pinned")),
        shared=is_shared(row),
    )


def _describe_message(row: MessageRow, line: ContextLine) -> ContextItem:
    return ContextItem(
        id=row["id"],
        version=1,
        kind="message",
        text=line.text,
        created=to_text(line.time),
        role=cast("Role", line.speaker),
        name=row.get("name"),
        conversation=row["group"],
        agent=row["agent"],
        outdated=line.outdated,
        corrected_by=[identifier for identifier, _ in line.corrections],
    )
