"""Find the events that match an undo's `type` and `where`, and the memories that were extracted from events.

By default, a session is hidden once its memories have been extracted. Its events can then no longer be withdrawn, but
its memories are still in prompts, so both searches include hidden sessions.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from typing import NamedTuple, cast

from mnemolog.domain.aggregates.maintenance import EXTRACTION
from mnemolog.domain.ports.queries import EventRow, Filter, MemoryRow, SessionRow
from mnemolog.domain.references import resolve_participant
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import parse_id
from mnemolog.domain.values.schema import Json
from mnemolog.projections.person_records import EventRef
from mnemolog.projections.scans import evaluate
from mnemolog.projections.views import keys
from mnemolog.service.context import Context
from mnemolog.service.corrections.event_items import get_name
from mnemolog.service.corrections.undo_models import UndoRequest
from mnemolog.service.events.models import EVENT_FIELDS, describe_event, get_agent
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports
from mnemolog.service.where import parse_where


class _Session(NamedTuple):
    """A session's row, the user who owns the memories extracted from it, and its selected events' sequence ids."""

    row: SessionRow
    user: str
    sequences: list[int]


async def find_matching(
    ports: Ports, tenant: str, request: UndoRequest, events: Iterable[EventRef]
) -> dict[EventRef, bool]:
    """Return the events that match a request, each mapped to whether it is already withdrawn.

    Withdrawn events are included, so that the retry of an interrupted undo derives the same undo id.

    Raises ServiceError if `where` is invalid.
    """
    where = parse_where(tenant, request.where, EVENT_FIELDS)
    matching = {}
    async for session, user, sequences in _read_sessions(ports, tenant, events):
        async for found in ports.people.finder.scan_events(tenant, session["id"], sequences):
            await asyncio.sleep(0)
            row = cast("EventRow", found)
            if "deleted" in row or request.agent not in {None, get_agent(row)}:
                continue
            if request.type and row["type"] not in request.type:
                continue
            event = describe_event(row, get_name(session) or "", user, session["id"])
            if where is None or await evaluate(where, len(repr(event)), partial(where.holds, event)):
                matching[EventRef(session["id"], row["sequence"])] = event["withdrawn"]
    return matching


async def find_extracted(ports: Ports, ctx: Context, events: Iterable[EventRef]) -> list[str]:
    """Return the ids of the memories, current or retired, whose extraction cites any of these events."""
    by_user = defaultdict[str, dict[str, set[int]]](dict)
    async for session, user, sequences in _read_sessions(ports, ctx.tenant, events):
        extracts = any(strategy["type"] == EXTRACTION for strategy in session["lifecycle_strategies"])
        if extracts and ctx.principal.sees(user):
            by_user[user][f"session/{session['id']}"] = set(sequences)

    extracted = []
    for user, sessions in by_user.items():
        # Find the extracted memories by their keys, which have the form `session/ID/NUMBER`.
        cited = {
            row["id"]: numbers
            async for row in iterate_rows(ports.queries.memories, ctx.tenant, Filter(invoker=user, retired=None))
            if (numbers := sessions.get(row.get("key", "").rpartition("/")[0]))
        }
        histories = await ports.audits.read_memories(ctx.tenant, cited) if cited else {}
        extracted += [name for name, facts in histories.items() if cited[name] & _list_cited(facts)]
    return extracted


async def cites_other_undo(ports: Ports, tenant: str, memory: MemoryRow, facts: Sequence[Fact], undo: str) -> bool:
    """Return whether an extracted memory cites an event that an undo other than `undo` has withdrawn.

    The later of two such undos finds the memory already retired, so reversing the earlier one must not restore it.
    """
    prefix, _, session = memory.get("key", "").rpartition("/")[0].partition("/")
    if prefix != "session" or parse_id(session) != session:
        return False
    events = ports.people.finder.scan_events(tenant, session, sorted(_list_cited(facts)))
    return any([row.get("withdrawn") and row.get("undo") != undo async for row in events])


def _list_cited(facts: Sequence[Fact]) -> set[int]:
    """Return the sequence ids of the events that a memory's last extraction cites.

    They are read from the facts rather than from the memory's row, because a caller may have edited the row's metadata.
    """
    writes = [fact.payload for fact in facts if fact.actor == facts[0].actor]
    metadata: Json = next(filter(None, (getattr(write, "metadata", None) for write in reversed(writes))), {})
    cited = metadata.get("events")
    return {number for number in cited if isinstance(number, int)} if isinstance(cited, list) else set()


async def _read_sessions(ports: Ports, tenant: str, events: Iterable[EventRef]) -> AsyncIterator[_Session]:
    by_session = defaultdict[str, list[int]](list)
    for event in events:
        by_session[event.session].append(event.sequence)

    rows = {}
    for identifier in by_session:
        await asyncio.sleep(0)  # Let other tasks run, since short reads never yield.
        rows[identifier] = await ports.people.finder.read_row(identifier, keys.session(tenant, identifier))
    if hidden := [identifier for identifier, row in rows.items() if row is None]:
        rows.update(await ports.audits.read_sessions(tenant, hidden))

    for identifier, row in rows.items():
        if row and row.get("participants"):
            owner = await ports.queries.user_of(tenant, "space", row["space"]) or ""
            user = resolve_participant(row["participants"][0], owner)
            yield _Session(cast("SessionRow", row), user, sorted(by_session[identifier]))
