"""The extraction worker: it does the due `extract_memories` of sessions, which else wait for an agent.

1. A session is read piece by piece, what the model has found is written, and only then the session is marked as done.
   That is refused if events came meanwhile. A later try asks only about what is new, changed or left.
2. A memory's key is made of its session and its number there: another try replaces what the one before has written, and
   erases what that has written more.
3. Each write names the version that was there before the model was asked. So of two workers with one session the later
   one notices the other; he takes back what he has written, and nothing is there twice.
4. The same happens where somebody has deleted the session meanwhile.
5. If the model keeps failing on a piece, the others are stored, and the session stays due and visible. That piece is
   not tried again until the worker restarts.
"""

from __future__ import annotations

import logging
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from mnemolog.domain.aggregates.maintenance import EXTRACTION, CompleteExtraction, ExtractedTarget
from mnemolog.domain.aggregates.memory import DeleteMemory, Keyed, MemoryTarget, NewMemory, PutMemory
from mnemolog.domain.codec import Envelope
from mnemolog.domain.ports.queries import EventFilter, EventRow, Filter, Queries, SessionRow, SpaceRow, get_version
from mnemolog.domain.ports.retention import Due, DueExtraction
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.conditions import parse
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.outcomes import Accepted, Outcome, Reason, Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import to_text
from mnemolog.extraction.backoff import Backoff
from mnemolog.extraction.model import INTERRUPTIONS, InvalidAnswer, Meter, ModelUnavailable, Reader
from mnemolog.extraction.pieces import Line, pack, split_line
from mnemolog.extraction.reading import ExtractedSentence, normalize, read_piece

ACTOR = "operator/extraction"
"""Not a worker's: the log remembers its commands, so one that was sent twice is answered as the first time."""
_log = logging.getLogger(__name__)
_AGENT = "assistant"
_PAGE = 100


class _Refused(MnemologError):
    def __init__(self, rejected: Rejected) -> None:
        super().__init__(rejected.detail)
        self.reason = rejected.reason


@dataclass(slots=True)
class _Progress:
    """What is paid for of a due session: by the hashes of its lines, the findings of a piece; None if it failed."""

    pieces: dict[frozenset[int], Sequence[ExtractedSentence] | None] = field(default_factory=dict)
    stored: Sequence[ExtractedSentence] = ()
    interruptions: int = 0
    backoff: Backoff = field(default_factory=Backoff)


class _Session(NamedTuple):
    """A session, and where its memories go."""

    tenant: str
    space: SpaceRow
    session: SessionRow
    agent: str
    metadata: Mapping[str, Any]

    @property
    def user(self) -> str:
        """Whose memories they are."""
        return self.session["participants"][0]

    @property
    def source(self) -> dict[str, str]:
        """What the metadata of each memory say."""
        return {"space": self.space["id"], "session": self.session["id"]}


class SessionExtractor:
    """Extracts what is due, one session after another."""

    def __init__(
        self,
        due: Due,
        queries: Queries,
        propose: Callable[[Sequence[Envelope]], Awaitable[Sequence[Outcome]]],
        reader: Reader,
        entropy: Callable[[int], bytes],
    ) -> None:
        self._due, self._queries, self._propose, self._reader, self._entropy = due, queries, propose, reader, entropy
        self._progress: dict[DueExtraction, _Progress] = {}

    async def extract_due(self, partitions: Iterable[int]) -> int:
        """Extract from the sessions that are due and not resting; return from how many. Raises Unavailable."""
        found = [one for partition in partitions for one in await self._find_due(partition)]
        self._progress = {one: self._progress.get(one) or _Progress() for one in found}
        done = 0
        for due, progress in self._progress.items():
            if progress.backoff.resting or (talk := await self._load(due)) is None:
                continue
            try:
                done += await self._extract(talk, progress)
            except (MnemologError, OSError, ValueError) as error:
                if isinstance(error, _Refused) and error.reason is Reason.STALE_EVENT:
                    continue
                progress.backoff.rest(error.retry_after if isinstance(error, ModelUnavailable) else 0)
                rest, why = progress.backoff.seconds, str(error) or type(error).__name__
                _log.warning("no memories of session %s yet, again in %d s: %s", due.session, rest, why)
                if isinstance(error, ModelUnavailable) and not error.counts:  # the others would fare no better now
                    break
        return done

    async def _find_due(self, partition: int) -> Sequence[DueExtraction]:
        found: list[DueExtraction] = []
        while page := await self._due.extractions(partition, len(found), _PAGE):
            found += page
        return found

    async def _load(self, due: DueExtraction) -> _Session | None:
        """Return what is known of a session, None if it has gone."""
        space = await self._queries.space(due.tenant, None, due.space)
        session = await self._queries.session(due.tenant, due.space, due.session)
        if space is None or session is None:
            return None
        strategies = [one for one in session["lifecycle_strategies"] if one["type"] == EXTRACTION]
        options: Mapping[str, Any] = next((one["opts"] for one in strategies if one.get("opts")), {})
        return _Session(due.tenant, space, session, options.get("agentId") or _AGENT, options.get("metadata") or {})

    async def _extract(self, talk: _Session, progress: _Progress) -> bool:
        """Ask, write, and mark the session as done; tell whether it is."""
        before, events = await self._read_versions(talk), await self._read_events(talk)
        found = await self._read(talk, events, progress)
        if events != await self._read_events(talk):
            return False  # people are still talking
        if None not in progress.pieces.values():
            await self._store(talk, found, before, max((event["created"] for event in events), default=0))
            return True
        if found != progress.stored:
            await self._store(talk, found, before, None)
            progress.stored = found
        progress.backoff.rest()
        return False

    async def _store(
        self,
        talk: _Session,
        found: Sequence[ExtractedSentence],
        before: dict[str, tuple[str, int]],
        through: int | None,
    ) -> None:
        """Write the memories. With `through`, the time of the newest event, the session is complete."""
        written: list[Accepted] = []
        try:
            for number, one in enumerate(found):
                key = _make_key(talk, number)
                target = Keyed(agent=talk.agent, invoker=talk.user, key=key, expected=before.pop(key, ("", 0))[1])
                metadata = {**talk.metadata, **talk.source, "events": list(one.cites)}
                written.append(
                    await self._require(
                        talk, PutMemory(target=target, parts=(NewMemory(content=one.text, metadata=metadata),))
                    )
                )
            if through is None:
                return
            for memory, version in before.values():
                await self._require(talk, DeleteMemory(target=MemoryTarget(memory=memory, expected=version)))
            done = ExtractedTarget(**talk.source, user=talk.space["user"], through=to_text(through))
            await self._require(talk, CompleteExtraction(target=done))
        except _Refused:
            for accepted in written:
                (fact,) = accepted.facts
                taken = MemoryTarget(memory=fact.subject, expected=fact.version + 1)
                await self._send(talk, DeleteMemory(target=taken))  # refused where another has written since
            raise

    async def _read_versions(self, talk: _Session) -> dict[str, tuple[str, int]]:
        """Return what an earlier try has written: by key, each memory's id and version."""
        wanted = Filter(agent=talk.agent, invoker=talk.user, where=parse({"session": talk.session["id"]}))
        rows = await self._queries.memories(talk.tenant, wanted, 0, None)
        return {
            str(row["key"]): (row["id"], get_version(row))
            for row in rows
            if str(row.get("key", "")).startswith(_make_key(talk, ""))
        }

    async def _read(
        self, talk: _Session, events: Sequence[EventRow], progress: _Progress
    ) -> Sequence[ExtractedSentence]:
        """Ask about the lines that are not paid for yet. Return what was found in all of them, the same text once."""
        reader = replace(self._reader, model=talk.space["llm_model_name"] or self._reader.model)
        custom = talk.space["custom_instructions"] or ""
        size = max(reader.piece - len(custom.encode()), reader.piece // 2)
        lines = {hash(part): part for event in events for part in split_line(_make_line(talk, event), size)}
        progress.pieces = {piece: found for piece, found in progress.pieces.items() if piece <= lines.keys()}
        paid = set[int]().union(*progress.pieces)
        for piece in pack((line for name, line in lines.items() if name not in paid), size, Line.measure):
            meter, findings = Meter(), None
            try:
                findings = await read_piece(reader, piece, meter, custom)
            except (ModelUnavailable, InvalidAnswer) as error:
                if isinstance(error, ModelUnavailable):
                    progress.interruptions += error.counts or meter.tokens > 0
                    if progress.interruptions < INTERRUPTIONS:
                        raise
                _log.error("no memories of a piece of session %s, which stays due: %s", talk.session["id"], error)
            progress.pieces[frozenset(map(hash, piece))], progress.interruptions = findings, 0
        kept = [one for found in progress.pieces.values() for one in found or () if not one.dropped]
        return list({normalize(one.text): one for one in kept}.values())

    async def _read_events(self, talk: _Session) -> Sequence[EventRow]:
        events: list[EventRow] = []
        while True:
            page = await self._queries.events(
                talk.tenant, talk.session["id"], EventFilter(skip=len(events), limit=_PAGE)
            )
            events += page.items
            if len(page.items) < _PAGE:
                return events

    async def _require(self, talk: _Session, command: Command) -> Accepted:
        """Return the acceptance of a command. Raises _Refused, Unavailable."""
        result = await self._send(talk, command)
        if isinstance(result, Rejected):
            raise _Refused(result)
        return result

    async def _send(self, talk: _Session, command: Command) -> Accepted | Rejected:
        name = str(uuid.uuid4())
        slot = slot_of_command(talk.tenant, name, command)
        assert slot is not None  # noqa: S101 -- every id here is one of ours
        (outcome,) = await self._propose([Envelope(name, talk.tenant, ACTOR, slot, self._entropy(32), command)])
        return outcome.result


def _make_line(talk: _Session, event: EventRow) -> Line:
    kind, name = event["emitter"]["type"], event["emitter"].get("id")
    by = "user" if kind == "user" or name == talk.user else "assistant"
    return Line(event["sequence"], by, event["body"]["content"], name)


def _make_key(talk: _Session, number: int | str) -> str:
    return f"session/{talk.session['id']}/{number}"
