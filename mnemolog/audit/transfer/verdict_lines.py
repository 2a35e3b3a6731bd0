"""Record verdicts in the list of erasures, so that a request to forget survives a restore.

A backup may contain a statement but not the later request to forget it. The list has no texts, so it cannot bring the
request back. Instead, a restore records the verdicts and retires the memories, just as erasing the request would have.

A *verdict* marks a message as "forgotten", "outdated" or "closed" to learning. A *retraction* is the memory that is
learned from a request such as "forget my address". `domain/aggregates/verdicts.py` has the rules.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from mnemolog.audit.transfer.list_file import VerdictLine
from mnemolog.domain.aggregates import verdicts
from mnemolog.domain.aggregates.importing import ImportRecords, ImportStep, Read
from mnemolog.domain.aggregates.memory import SUPERSEDED, MemoryAdded, MemoryTarget, Owner, apply_change, apply_origin
from mnemolog.domain.aggregates.message import (
    MessageAdded,
    MessageRead,
    MessageReinstated,
    MessageWithdrawn,
    entry,
    message_of,
)
from mnemolog.domain.aggregates.retirement import RetireMemory
from mnemolog.domain.aggregates.state import MemoryState
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.copies.revisions import is_overruled
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import tenant_of

_SIGNS = {
    MemoryAdded.TYPE: re.compile(b'"retraction"'),
    MessageRead.TYPE: re.compile("|".join(verdicts.NAMES).encode()),
}
"""Patterns that identify facts that may have a verdict. A false match only costs an extra decode."""


def may_bear_verdict(record: FactRecord) -> bool:
    """Return whether a fact may add a retraction or record a verdict, without decoding it."""
    sign = _SIGNS.get(record.headers["ce_type"])
    return bool(sign and sign.search(record.value or b""))


def list_verdicts(histories: Iterable[Sequence[Fact]]) -> Iterator[VerdictLine]:
    """Yield a partition's verdict lines. `histories` must cover retired, withdrawn and `may_bear_verdict` entities."""
    by_tenant: dict[str, dict[str, Sequence[Fact]]] = defaultdict(dict)
    for facts in histories:
        by_tenant[facts[0].tenant][facts[0].subject] = facts

    for by_subject in by_tenant.values():
        states = {subject: state for subject, facts in by_subject.items() if (state := _fold_learned(facts))}
        yield from _list_retractions(by_subject, states)
        yield from _list_recorded(by_subject, states)


def _list_retractions(histories: Mapping[str, Sequence[Fact]], states: verdicts.Family) -> Iterator[VerdictLine]:
    """Yield a line for each stored retraction, listing the memories and messages that it affects.

    An undone retraction gets an empty line, which overrides its line in an earlier list.
    """
    lineages: dict[str, dict[str, MemoryState]] = defaultdict(dict)
    lines = {}
    for identifier, state in states.items():
        for lineage in state.lineages:
            lineages[lineage][identifier] = state
        if state.kind == "retraction":
            lines[identifier] = VerdictLine(stream=histories[identifier][0].stream, subject=identifier)

    for identifier, state in states.items():
        verdict = verdicts.judge(identifier, verdicts.read_family(identifier, state, lineages.__getitem__))
        if verdict is None or not verdict.retraction:
            continue
        line = lines[verdict.retraction]
        line.memories[identifier] = histories[identifier][-1].time
        for cited in state.cites:
            line.messages.setdefault(cited, {})[verdict.name] = verdict.by
    yield from lines.values()


def _list_recorded(histories: Mapping[str, Sequence[Fact]], states: verdicts.Family) -> Iterator[VerdictLine]:
    """Yield a line for each message that has a verdict recorded by an erased memory."""
    superseded = _map_superseded(states)
    for subject, facts in histories.items():
        recorded = _fold_verdicts(facts)
        if not recorded:
            continue

        # `by` is the id of the message that decided a verdict. Withdrawing that message lifts the verdict.
        in_force = {name: by for name, by in recorded.items() if not _is_withdrawn(histories.get(entry(by), ()))}
        message = message_of(subject)
        retired_at = {}
        for identifier in superseded.get(message, ()):
            is_ended_wish = "outdated" in in_force and states[identifier].kind == "wish"
            if "forgotten" in in_force or is_ended_wish:
                retired_at[identifier] = histories[identifier][-1].time
        yield VerdictLine(stream=facts[0].stream, subject=subject, messages={message: in_force}, memories=retired_at)


def _map_superseded(states: verdicts.Family) -> dict[str, list[str]]:
    """Map each message to the superseded memories that cite it, if their final replacement was removed.

    That replacement may be missing from a backup.
    """
    superseded = defaultdict(list)
    for identifier, state in states.items():
        latest = states[verdicts.follow_successors(identifier, states)[-1]]
        if state.retired in SUPERSEDED and latest.retired == "removed":
            for cited in state.cites:
                superseded[cited].append(identifier)
    return superseded


class VerdictPlanner:
    """Plans the commands that apply a list's verdicts to a log. Pass each fact to `take` once."""

    def __init__(self, lines: Iterable[VerdictLine]) -> None:
        self._lines = list(lines)
        self._facts: dict[tuple[str, str], list[Fact]] = {
            (tenant_of(line.stream), subject): []
            for line in self._lines
            for subject in (line.subject, *line.memories, *map(entry, line.messages))
        }
        """This log's facts for every entity in the lines, by tenant and subject.

        Missing entities have an empty list.
        """

    def take(self, record: FactRecord) -> None:
        """Keep a fact if its subject appears in the list."""
        facts = self._facts.get((record.headers["tenant"], record.headers["ce_subject"]))
        if facts is not None:
            facts.append(decode_fact(record, linked=False))

    def plan(self) -> Iterator[tuple[Fact, Command]]:
        """Yield each command, with the first fact of the memory or message that it changes."""
        for line in self._lines:
            tenant = tenant_of(line.stream)
            # A message's subject is "message/<id>", and a retraction's is its bare id.
            is_retraction = line.subject == message_of(line.subject)
            if is_retraction and self._facts[tenant, line.subject]:
                continue  # This log already contains the retraction and its effects.

            for identifier, listed in line.messages.items():
                facts = self._facts[tenant, entry(identifier)]
                if facts and (command := _plan_recording(facts, listed)):
                    yield facts[0], command

            for identifier, retired_at in line.memories.items():
                facts = self._facts[tenant, identifier]
                state = _fold_learned(facts) if facts else None
                if state and not state.retired and not is_overruled(facts, retired_at):
                    yield facts[0], RetireMemory(target=MemoryTarget(memory=identifier))


def _plan_recording(facts: Sequence[Fact], listed: Mapping[verdicts.Name, str]) -> Command | None:
    added = facts[0].payload
    recorded = _fold_verdicts(facts)
    # Ids sort by time, so a verdict from a later request replaces one whose request was undone.
    missing: dict[str, Any] = {name: by for name, by in listed.items() if by > recorded.get(name, "")}
    if not missing or not isinstance(added, MessageAdded):
        return None

    last = next((fact.payload for fact in reversed(facts) if isinstance(fact.payload, MessageRead)), MessageRead())
    reading = last.model_dump(exclude={"tokens"}, exclude_defaults=True) | missing
    step = ImportStep(id=message_of(facts[0].subject), fact=Read(change="read", **reading))
    return ImportRecords(target=Owner(agent=added.agent, invoker=added.invoker), parts=(step,))


def _fold_learned(facts: Sequence[Fact]) -> MemoryState | None:
    added = facts[0].payload
    if not isinstance(added, MemoryAdded) or added.learned is None:
        return None
    state = apply_origin(MemoryState(pinned=added.pinned), added.learned)
    for fact in facts[1:]:
        state = apply_change(state, fact.payload)
    return state


def _fold_verdicts(facts: Sequence[Fact]) -> dict[verdicts.Name, str]:
    """Return the verdicts recorded on a message, each with the id of the last message that decided it."""
    readings = [fact.payload for fact in facts if isinstance(fact.payload, MessageRead)]
    return {name: by for reading in readings for name in verdicts.NAMES if (by := getattr(reading, name))}


def _is_withdrawn(facts: Sequence[Fact]) -> bool:
    moves = [fact.payload for fact in facts if isinstance(fact.payload, MessageWithdrawn | MessageReinstated)]
    return bool(moves) and isinstance(moves[-1], MessageWithdrawn)
