"""Find the *readers* of a source: the messages whose writers saw it, or may have seen it.

1. Turns that were given the source, including both the answer that records it and the turn's steps.
2. All later messages in the source's conversation, because we don't record how much history a prompt had.
3. Messages that an erased echo may have influenced. These are later turns that were given something that is now erased,
   and messages that follow a regenerated answer that was given the source.
4. Tool results that contain the source's id, as search results do in any format.

A *source* is a memory or message that is being undone or erased, and its *claims* are its sentences. An *echo* is a
message that repeats a claim. The margins `OWN_TURN`, `NEAR` and `DISTANT` set the score that a match needs at each
distance from the source (see `comparison.py`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Container, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from mnemolog.domain.chat.returned_hits import find_ids
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, PageEnd
from mnemolog.domain.values.ids import parse_id, time_in
from mnemolog.service.echoes.comparison import DISTANT, NEAR, NEAR_TURNS, OWN_TURN, Margins
from mnemolog.service.echoes.repeats import Claim
from mnemolog.service.paging import ROWS_AT_ONCE, iterate_rows
from mnemolog.service.ports import Ports

MESSAGE_VERSION = 1
"""Messages are immutable, so this is their only version."""
_PLAIN_TURN_ROWS = 3
"""The size of a turn's first page. Most turns have no steps, so this is enough to reach the next question."""
_MILLISECOND = 1_000  # the resolution of the timestamps in ids, in µs
ALL_TIMES = range(1 << 62)


class Source(NamedTuple):
    """A memory or message, and its claims by version. For an echo, only the repeated claims are included."""

    row: MemoryRow | MessageRow
    claims: Mapping[int, frozenset[Claim]]
    is_echo: bool = False


class Reading(NamedTuple):
    """A message to check, and the `claims` to compare it with at each margin.

    `given_ids` lists the sources that were in its prompt. `copied` holds the claims from search hits that a tool
    returned, which need no comparison.
    """

    row: MessageRow
    claims: Mapping[Margins, AbstractSet[Claim]]
    given_ids: AbstractSet[str] = frozenset()
    copied: AbstractSet[Claim] = frozenset()


class _TurnKey(NamedTuple):
    conversation: Filter
    question_id: str | None


class _Orphan(NamedTuple):
    """An answer whose prompt contained texts that are now erased.

    None of these texts is newer than `written_at` (µs).
    """

    answer: MessageRow
    written_at: int


class _Start(NamedTuple):
    """The point in a conversation after which claims may be repeated.

    `has_said` is false if the claims came from an erased answer rather than from `row`.
    """

    row: MessageRow
    claims: AbstractSet[Claim]
    has_said: bool = True


@dataclass(slots=True)
class _History:
    """The claims seen so far in a scan of a conversation. `distant` holds those that are compared at any distance."""

    by_turn: dict[int, set[Claim]] = field(default_factory=dict)
    distant: set[Claim] = field(default_factory=set)
    turn: int = 0
    _turns_by_question: dict[str, int] = field(default_factory=dict)
    _follows_question: bool = False

    def advance(self, row: MessageRow) -> None:
        """Advance the turn counter to this message. Consecutive questions count as one turn."""
        is_question = row["role"] == "USER"
        if is_question and not self._follows_question:
            self.turn += 1
        self._follows_question = is_question
        if is_question:
            self._turns_by_question[row["id"]] = self.turn

    def add_claims(self, row: MessageRow, claims: AbstractSet[Claim]) -> None:
        self.by_turn.setdefault(self.turn, set()).update(claims)
        if "question" in row:
            self._turns_by_question.setdefault(row["question"], self.turn)

    def list_seen(self, row: MessageRow) -> dict[Margins, AbstractSet[Claim]]:
        """Return the claims that precede a message, by margin. A regenerated answer belongs to its question's turn."""
        # Use turn -1 for a question that precedes this scan, so that only distant claims apply.
        turn = self._turns_by_question.get(row["question"], -1) if "question" in row else self.turn
        near = set[Claim]().union(*(self.by_turn.get(earlier, ()) for earlier in range(turn - NEAR_TURNS, turn)))
        return {OWN_TURN: self.by_turn.get(turn, set()), NEAR: near, DISTANT: self.distant}

    def is_spent(self) -> bool:
        """Return whether the scan can stop, because no claim applies to later messages."""
        return not self.distant and self.turn > max(self.by_turn, default=-1) + NEAR_TURNS


async def iterate_given(
    ports: Ports, tenant: str, row_filter: Filter, versions: Container[int], period: range
) -> AsyncGenerator[tuple[MessageRow, list[int]]]:
    """Yield the messages whose prompts contained any of these `versions` of a source, with the versions used."""
    async for row in iterate_rows(ports.queries.messages, tenant, row_filter, PageEnd(period.start, "")):
        await asyncio.sleep(0)
        if row["created"] >= period.stop:
            return
        recorded = [given["version"] for given in row["given"] if given["id"] == row_filter.given]
        if wanted := [version for version in recorded if version in versions]:
            yield row, wanted


class Readers:
    """Finds the readers for one plan. If `reader` names a user, other users' messages are excluded.

    `get_repeated` returns the claims that a message was found to repeat, so that a single pass can follow a chain
    of echoes within a conversation.
    """

    def __init__(
        self, ports: Ports, tenant: str, reader: str | None, get_repeated: Callable[[str], AbstractSet[Claim]]
    ) -> None:
        self._ports = ports
        self._tenant = tenant
        self._reader = reader
        self._get_repeated = get_repeated

        self._questions: dict[str, MessageRow | None] = {}
        """The question of each reply, by the reply's id."""
        self._turns: dict[_TurnKey, list[MessageRow]] = {}
        """The replies of each turn that was given a source."""
        self._followed: dict[str, set[Claim]] = defaultdict(set)
        """For each message, the claims that we have already searched for in the messages after it."""
        self._compared_since: dict[Filter, dict[Claim, int]] = defaultdict(dict)
        """For each conversation and claim, the timestamp from which all messages were compared with the claim."""

    async def find(self, sources: Collection[Source], period: range) -> AsyncGenerator[Reading]:
        """Yield the sources' readers, possibly with duplicates. `period` limits the turns that were given them."""
        # 1. The turns that were given a source.
        given = await self._list_given(sources, period)
        async for reading in self._add_steps(given):
            yield reading

        # 2. The later messages of the same conversations.
        for conversation, starts in (await self._find_starts(sources, given)).items():
            async for reading in self._find_later(conversation, starts):
                yield reading

        for user, originals in _group_originals(sources).items():
            # 3. The turns that an erased echo may have reached.
            async for reading in self._add_steps(await self._list_orphans(user, originals)):
                yield reading
            # 4. Tool results that mention a source's id.
            async for reading in self._add_steps(await self._list_naming_results(user, originals, period)):
                yield reading

    async def read_question(self, message: MessageRow) -> MessageRow | None:
        """Return the question that a message references, or else the user's last message before it."""
        if message["id"] not in self._questions:
            named = await self._ports.provenance.read_messages(self._tenant, filter(None, [message.get("question")]))
            # Validate `question`, since publishers can supply any id.
            named = [row for row in named if row["role"] == "USER" and make_filter(row) == make_filter(message)]
            question = named[0] if named else await self._ports.provenance.find_question(self._tenant, message)
            self._questions[message["id"]] = question
        return self._questions[message["id"]]

    def list_turn_rows(self) -> list[MessageRow]:
        """Return the steps and answers of the turns that were given any source so far."""
        return [row for turn in self._turns.values() for row in turn]

    async def _find_starts(self, sources: Collection[Source], given: Sequence[Reading]) -> dict[Filter, list[_Start]]:
        """Return, by conversation, the messages after which a prompt's history may have contained a claim."""
        starts: dict[Filter, list[_Start]] = defaultdict(list)

        # A regenerated answer's predecessor was erased, but may have been an echo, so search from its question.
        for reading in given:
            claims = reading.claims[NEAR]
            if reading.row.get("regenerated") and claims and (question := await self.read_question(reading.row)):
                starts[make_filter(reading.row)].append(_Start(question, claims, has_said=False))

        for source in sources:
            if "role" not in source.row:  # Skip memories, which are not in the chat history.
                continue
            message = cast("MessageRow", source.row)
            claims = source.claims[MESSAGE_VERSION]
            if not claims <= self._followed[message["id"]]:
                starts[make_filter(message)].append(_Start(message, claims))
        return starts

    async def _list_given(self, sources: Collection[Source], period: range) -> list[Reading]:
        """Find the messages whose prompts contained a source, along with the claims that each one saw."""
        rows: dict[str, MessageRow] = {}
        claims: dict[str, set[Claim]] = defaultdict(set)
        given_ids: dict[str, set[str]] = defaultdict(set)
        copied: dict[str, set[Claim]] = defaultdict(set)
        for source in sources:
            await asyncio.sleep(0)  # Let other tasks run, since cached reads never yield.
            row_filter = Filter(invoker=self._reader, given=source.row["id"])
            async for row, versions in iterate_given(self._ports, self._tenant, row_filter, source.claims, period):
                rows[row["id"]] = row
                claims[row["id"]].update(*(source.claims[version] for version in versions))
                given_ids[row["id"]].add(source.row["id"])
                if row["role"] == "TOOL" and source.row["id"] in row["content"]:
                    copied[row["id"]].update(*(source.claims[version] for version in versions))
        return [Reading(row, {NEAR: claims[key]}, given_ids[key], copied[key]) for key, row in rows.items()]

    async def _list_naming_results(self, user: str, sources: Collection[Source], period: range) -> list[Reading]:
        """Find tool results that mention a source's id but do not list it in `given`, such as a stored `repr`."""
        by_id = {source.row["id"]: source for source in sources}
        after = PageEnd(max(period.start, min(source.row["created"] for source in sources)), "")
        readings = []
        async for row in iterate_rows(
            self._ports.queries.messages, self._tenant, Filter(invoker=user, role="TOOL"), after
        ):
            await asyncio.sleep(0)
            if row["created"] >= period.stop:
                break
            named_ids = find_ids(row["content"]) - {given["id"] for given in row.get("given", ())}
            versions = [claims for key in named_ids if key in by_id for claims in by_id[key].claims.values()]
            if versions:
                readings.append(Reading(row, {NEAR: frozenset[Claim]().union(*versions)}))
        return readings

    async def _add_steps(self, readings: Sequence[Reading]) -> AsyncIterator[Reading]:
        """Yield the readings, followed by the other messages in their turns, which had the same context."""
        # Each reading has only one set of claims at this point.
        compared = {reading.row["id"]: next(iter(reading.claims.values())) for reading in readings}
        any_message: dict[_TurnKey, MessageRow] = {}
        turn_claims: dict[_TurnKey, AbstractSet[Claim]] = {}
        for reading in readings:
            await asyncio.sleep(0)
            yield reading
            if claims := compared[reading.row["id"]]:
                key = await self._identify_turn(reading.row)
                any_message[key] = reading.row
                turn_claims[key] = turn_claims[key] | claims if key in turn_claims else claims

        for key, claims in turn_claims.items():
            if key not in self._turns:
                self._turns[key] = await self._read_turn(any_message[key], key.question_id)
            for row in self._turns[key]:
                await asyncio.sleep(0)
                not_compared = claims - compared[row["id"]] if row["id"] in compared else claims
                yield Reading(row, {DISTANT: not_compared})

    async def _identify_turn(self, reply: MessageRow) -> _TurnKey:
        """Return a reply's turn, using the question that it references even if that was erased."""
        question = await self.read_question(reply)
        found_id = question["id"] if question else None
        return _TurnKey(make_filter(reply), reply.get("question", found_id))

    async def _read_turn(self, member: MessageRow, question_id: str | None) -> list[MessageRow]:
        """Return the steps and answers in a message's turn, up to the next question after that message."""
        question = await self.read_question(member)
        last_question_id = question["id"] if question else None
        after = PageEnd(question["created"], question["id"]) if question else None
        turn: list[MessageRow] = []
        count = _PLAIN_TURN_ROWS

        while True:
            rows = await self._ports.queries.messages(self._tenant, make_filter(member), 0, count, after)
            for row in rows:
                if row["role"] == "USER" and row["created"] > member["created"]:
                    return turn
                if row["role"] == "USER":
                    last_question_id = row["id"]
                elif row.get("question", last_question_id) == question_id:
                    turn.append(row)

            if len(rows) < count:
                return turn
            await asyncio.sleep(0)
            after = PageEnd(rows[-1]["created"], rows[-1]["id"])
            count = ROWS_AT_ONCE

    async def _find_later(self, conversation: Filter, starts: Sequence[_Start]) -> AsyncIterator[Reading]:
        """Yield a conversation's messages after `starts`, skipping comparisons that earlier passes already made."""
        starts_by_id: dict[str, list[_Start]] = defaultdict(list)
        for start in starts:
            starts_by_id[start.row["id"]].append(start)

        history = _History()
        after = PageEnd(min(start.row["created"] for start in starts), "")
        question: MessageRow | None = None

        async for row in iterate_rows(self._ports.queries.messages, self._tenant, conversation, after):
            await asyncio.sleep(0)
            history.advance(row)
            if not starts_by_id and history.is_spent():
                return

            if row["role"] == "USER":
                question = row
            elif question and row.get("question", question["id"]) == question["id"]:
                self._questions[row["id"]] = question  # Cache the question to save a query per answer.
            yield Reading(row, history.list_seen(row))

            for start in starts_by_id.pop(row["id"], ()):
                self._follow_claims(conversation, history, start._replace(row=row))
            # If the caller found this message to be an echo, track the claims that it repeats in later messages.
            self._follow_claims(conversation, history, _Start(row, self._get_repeated(row["id"])))

    def _follow_claims(self, conversation: Filter, history: _History, start: _Start) -> None:
        """Add a message's claims to this pass's history, unless an earlier pass covered them."""
        row = start.row
        if start.has_said and (new_claims := start.claims - self._followed[row["id"]]):
            self._followed[row["id"]] |= new_claims
            history.add_claims(row, new_claims)

        compared_since = self._compared_since[conversation]
        for claim in start.claims:
            if claim not in compared_since or compared_since[claim] > row["created"]:
                compared_since[claim] = row["created"]
                history.distant.add(claim)

    async def _list_orphans(self, user: str, sources: Collection[Source]) -> list[Reading]:
        """Find answers whose prompts contained erased text, each with the claims that the text may have repeated."""
        orphans = await self._find_orphans(user, since=min(source.row["created"] for source in sources))

        # Go through the erased texts from oldest to newest, accumulating the sources that each may have repeated.
        newest_first = sorted(sources, key=lambda source: -source.row["created"])
        claims: frozenset[Claim] = frozenset()
        readings = []
        for orphan in sorted(orphans, key=lambda orphan: orphan.written_at):
            earlier: list[frozenset[Claim]] = []
            while newest_first and newest_first[-1].row["created"] <= orphan.written_at:
                earlier += newest_first.pop().claims.values()
            if earlier:
                claims = claims.union(*earlier)
            readings.append(Reading(orphan.answer, {DISTANT: claims}))
        return readings

    async def _find_orphans(self, user: str, since: int) -> list[_Orphan]:
        """Return a user's answers that were given a now-erased text that was written after `since`."""
        orphans = []
        is_erased: dict[str, bool] = {}  # a cache, by id
        row_filter = Filter(invoker=user, role="ASSISTANT")
        async for row in iterate_rows(self._ports.queries.messages, self._tenant, row_filter, PageEnd(since, "")):
            await asyncio.sleep(0)
            is_erased[row["id"]] = False
            times = {key: time for key, time in _date_given(row).items() if time >= since}
            if unknown_ids := times.keys() - is_erased.keys():
                is_erased |= await self._check_erased(unknown_ids)
            if erased_times := [time for key, time in times.items() if is_erased[key]]:
                orphans.append(_Orphan(row, max(erased_times)))
        return orphans

    async def _check_erased(self, ids: AbstractSet[str]) -> dict[str, bool]:
        missing_ids = ids - {row["id"] for row in await self._ports.provenance.read_messages(self._tenant, ids)}
        missing_ids -= {row["id"] for row in await self._ports.provenance.read_memories(self._tenant, missing_ids)}
        return {identifier: identifier in missing_ids for identifier in ids}


def make_filter(row: MessageRow) -> Filter:
    """Return the filter for a message's conversation."""
    return Filter(row["agent"], row["invoker"], row["group"])


def _group_originals(sources: Collection[Source]) -> dict[str, list[Source]]:
    originals = defaultdict(list)
    for source in sources:
        if not source.is_echo and any(source.claims.values()):
            originals[source.row["invoker"]].append(source)
    return originals


def _date_given(answer: MessageRow) -> dict[str, int]:
    """Return an upper bound on when each recalled text was written (µs).

    An id's timestamp only applies to the first version.
    """
    return {
        given["id"]: time_in(given["id"]) + _MILLISECOND if given["version"] == 1 else answer["created"]
        for given in answer.get("given", ())
        if parse_id(given["id"]) == given["id"]
    }
