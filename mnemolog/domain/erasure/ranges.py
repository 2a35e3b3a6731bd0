"""Erase facts: the fact `Erased` records what was removed, and contains no text of a caller.

1. `Erased` removes every fact about an entry (append, updates, soft deletion), but never another `Erased`.
2. Of each removed fact it keeps version, ordinal, link and subject, so that the hash chain can still be checked. While
   the command is in the idempotency window it also keeps command id, index and time, to recognise a repetition.
3. It keeps, as absolute values, what decisions still need of the stream.
4. More than `ERASE_LIMIT` facts are first hidden by one fact, then erased by `EraseRange`s, lowest versions first; the
   closing one erases the hiding fact.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Literal

from pydantic import BaseModel, ConfigDict, Field

from mnemolog.domain.aggregates.state import Acceptance, DecisionContext, Ended, GroupState, Owned, StateReader, Written
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.rules import ERASE_LIMIT, Rules
from mnemolog.domain.values.schema import Command, Id, Payload, Target
from mnemolog.domain.values.times import SECOND, to_text

_MAX_OPEN_ERASURES = 1_000
"""The most unfinished erasures of one owner that are looked up; in practice there are far fewer."""


class Took(BaseModel):
    """What is left of an erased fact; `link` is hex, `time` ISO-8601."""

    model_config = ConfigDict(frozen=True, extra="ignore")
    version: int
    ordinal: int
    link: str
    subject: str
    command: str | None = None
    index: int | None = None
    time: str | None = None


class Erased(Payload):
    """The facts in `took` have been erased; `ended` if the stream has no others that could be."""

    took: tuple[Took, ...]
    ended: bool


class EraseTarget(Target):
    """What to erase: a stream of the tenant, or one entry of it. `contents` is a space with everything in it.

    With `cutoff` (µs), only if it was hidden before that time, so that the grace of soft deletion has passed. `limit`
    is the most facts to erase, if that is fewer than the usual limit, so that users' writes need not wait.
    """

    kind: Literal["memory", "session", "space", "contents", "owner"]
    id: Id
    entry: Id | None = None
    cutoff: Annotated[int, Field(ge=0)] | None = None
    limit: Annotated[int, Field(ge=1)] | None = None


class ThingTarget(Target):
    """A thing of the tenant, by its id. `alone`: without the memories that it replaced or that were learned from it."""

    kind: Literal["memory", "message", "session", "space"]
    id: Id
    alone: bool = False


class Erase(Command):
    """Hide something at once, without a grace, and erase it: small things now, others later by the eraser in ranges."""

    TYPE: ClassVar[str] = "erasure.erase.v1"
    target: ThingTarget
    parts: Annotated[tuple[()], Field(strict=False)] = ()


class EraseRange(Command):
    """Erase at most `ERASE_LIMIT` facts of something hidden. The eraser repeats it until everything is erased."""

    TYPE: ClassVar[str] = "erasure.erase-range.v1"
    target: EraseTarget
    parts: Annotated[tuple[()], Field(strict=False)] = ()


def in_window(reader: StateReader, slot: int, acceptance: Acceptance, rules: Rules) -> bool:
    """Tell whether an acceptance is still remembered: 24 h of fact time or the newest 10,000, whichever is smaller.

    Each acceptance has its own ordinal, so one that is fewer than `window_size` ordinals old needs no counting.
    """
    counters = reader.slot(slot)
    if acceptance.time <= counters.last - rules.window_time:
        return False
    if acceptance.ordinal >= counters.ordinal - rules.window_size:
        return True
    return not reader.is_outside_window(slot, acceptance.ordinal, rules.window_size)


def summarize_erased(reader: StateReader, context: DecisionContext, written: Sequence[Written]) -> tuple[Took, ...]:
    """Return what `Erased` keeps of each of these facts, so that the chain and repeated commands can be checked."""
    first_ordinals: dict[str, int | None] = {}
    summaries = []
    for fact in written:
        if fact.command not in first_ordinals:
            acceptance = reader.acceptance(context.slot, fact.command)
            is_remembered = acceptance is not None and in_window(reader, context.slot, acceptance, context.rules)
            first_ordinals[fact.command] = acceptance.ordinal if acceptance and is_remembered else None
        fields: dict[str, Any] = {"version": fact.version, "ordinal": fact.ordinal}
        fields |= {"link": fact.link.hex(), "subject": fact.subject}
        # An id that left the window may have been accepted anew: only the newest acceptance is remembered.
        if first_ordinals[fact.command] == fact.ordinal - fact.nth:
            fields |= {"command": fact.command, "index": fact.nth, "time": to_text(fact.time)}
        summaries.append(Took(**fields))
    return tuple(summaries)


def reject_within_grace(context: DecisionContext, target: EraseTarget, hidden: int) -> Rejected | None:
    """Return a rejection if the grace since `hidden` (µs) has not passed.

    0 means that the erasure has already begun.
    """
    if target.cutoff is None or hidden <= min(target.cutoff, context.at - context.rules.grace * SECOND):
        return None
    return Rejected(Reason.NOT_DUE, f"this was deleted at {to_text(hidden)}; the grace has not passed by the cutoff")


def make_hiding_mark(reader: StateReader, owner: bytes) -> bytes:
    """Return the mark by which the state finds an owner's unfinished erasures."""
    return reader.mark("hiding", owner.hex())


def is_erased(reader: StateReader, owner: bytes, ordinal: int) -> bool:
    """Tell whether an unfinished erasure of the owner hides the fact with this ordinal."""
    return bool(owner) and any(
        row.ordinal > ordinal for row in reader.list_owned(make_hiding_mark(reader, owner), _MAX_OPEN_ERASURES)
    )


def inventory(reader: StateReader, rules: Rules, owner: bytes, limit: int) -> Sequence[Owned]:
    """Return an owner's first memories and messages, by ordinal, that are still to be erased.

    If an id was made twice, an erased entry may still be listed. It is left out, as the erasure would never end
    otherwise.
    """
    if not rules.unique_ids:
        return reader.list_owned(owner, limit)
    read_limit = limit
    while True:
        rows = reader.list_owned(owner, read_limit)
        remaining_rows = [row for row in rows if _has_facts_left(reader, row)]
        if len(remaining_rows) >= limit or len(rows) < read_limit:
            return remaining_rows[:limit]
        read_limit *= 2


def _has_facts_left(reader: StateReader, row: Owned) -> bool:
    """Tell whether a stream, or one message of a group, still has facts to erase."""
    stream_state = reader.stream(row.stream)
    if stream_state is None or isinstance(stream_state.body, Ended):
        return False
    if not isinstance(stream_state.body, GroupState):
        return True
    return any(fact.ordinal == row.ordinal for fact in reader.list_facts(row.stream, row.subject, ERASE_LIMIT))


def get_erase_limit(target: EraseTarget | None = None) -> int:
    """Return how many facts this command may erase."""
    return min(target.limit, ERASE_LIMIT) if target and target.limit else ERASE_LIMIT


def reach(reader: StateReader, stream: str, entry: str | None) -> tuple[Sequence[Written], bool]:
    """Return the first facts, as many as one command may erase, and whether these are all."""
    written = reader.list_facts(stream, entry, ERASE_LIMIT + 1)
    return written[:ERASE_LIMIT], len(written) <= ERASE_LIMIT


def not_hidden() -> Rejected:
    """Return the rejection for erasing in ranges what readers can still see."""
    return Rejected(Reason.NOT_HIDDEN, "only what has been deleted can be erased; delete it first")
