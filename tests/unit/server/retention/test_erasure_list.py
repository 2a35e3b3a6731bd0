"""Applying an erasure list to an earlier copy of the log erases everything listed, and nothing else."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from mnemolog.audit.log_reader import Facts
from mnemolog.audit.transfer import erasure_list, list_file
from mnemolog.audit.transfer.erasure_list import ErasureRecord, find_returned
from mnemolog.audit.transfer.list_file import ListEntry
from mnemolog.audit.transfer.protections import Survey
from mnemolog.cli.operator.connection import connect, open_store
from mnemolog.cli.operator.deployment import open_audit_log
from mnemolog.domain.codec import link_of
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.records import CONTROL_KEY, CommandRecord, FactRecord
from mnemolog.domain.values.streams import kind_of
from mnemolog.domain.values.times import to_text
from mnemolog.server.retention.erasure_list import apply
from mnemolog.settings.settings import Settings
from mnemolog.workers.retention.eraser import proposals
from tests.support.audit import scenes
from tests.support.given import NOON, given
from tests.support.logs import read_facts
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    create_session,
    create_space,
    delete_session,
    erase_owner,
    erase_range,
    update_memory,
)

pytestmark = pytest.mark.unit


class Records:
    def __init__(self, records: Sequence[FactRecord]) -> None:
        self._records = [replace(record, offset=number) for number, record in enumerate(records)]

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        del partition
        return self._records[start : start + limit]

    async def end(self, partition: int) -> int:
        del partition
        return len(self._records)

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        del partition, start, limit
        return []

    async def bounds(self, partition: int) -> tuple[int, int]:
        del partition
        return 0, 0


def test_guarantee_7_data_hidden_by_an_unfinished_erasure_is_listed() -> None:
    """The list has each hidden memory and message, but not the owner's name."""
    story = given(add_memory("one"), add_memory("another's", agent="x"), add_message("two"))
    story.when(lambda s: update_memory(s.id("memory", 0), content="more"))
    story.when(erase_owner())
    hidden = {story.stream("memory", 0), story.stream("group")}
    story.when(add_memory("since"))

    async def listed() -> list[ListEntry]:
        return [line async for line in erasure_list.lines(Records([record for _, record in story.log]), 1, Survey())]

    found = asyncio.run(listed())
    assert {line.stream for line in found} == hidden
    assert {line.how for line in found} == {"erased"}


class Meanwhile:
    """A log in which all hidden data is erased and compacted after a given number of reads."""

    def __init__(self, line: Pipeline, asked: int, begun: CommandRecord) -> None:
        """`begun` is the command that starts the erasure, unless the eraser starts it."""
        self._line, self._left, self._begun = line, asked, begun
        self.commands, self.bounds = line.log.commands, line.log.bounds

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        await self._asked()
        return await self._line.log.facts(partition, start, limit)

    async def end(self, partition: int) -> int:
        await self._asked()
        return await self._line.log.end(partition)

    async def _asked(self) -> None:
        self._left -= 1
        if self._left == 0:
            await self._erase()

    async def _erase(self) -> None:
        sequencing, proposed = self._line.sequencings[0], [self._begun]
        while proposed:
            await self._line.log.append(0, proposed)
            while await sequencing.step() is not None:
                pass
            proposed = [*proposals(sequencing.state, bytes)]
        self._line.log.compact(0)


@pytest.mark.parametrize("asked", range(1, 7))
def test_guarantee_7_a_list_includes_data_that_is_erased_while_the_list_is_written(asked: int, tmp_path: Path) -> None:
    """The list needs the erased facts' links, and must be complete regardless of when they disappear."""
    line = Pipeline()
    line.say(add_memory("one"), add_memory("two"), add_message("three"))
    space = line.say(create_space())
    session = line.say(create_session(space))
    line.say(delete_session(space, session), erase_owner())
    copy = Records(line.facts())
    log = Meanwhile(line, asked, line.record(erase_range("session", session)))

    async def found() -> set[ErasureRecord]:
        await erasure_list.write(log, 1, tmp_path / "list", to_text(NOON))
        return (await find_returned(copy, 1, list_file.read(tmp_path / "list"))).things

    things = Counter((thing.how, kind_of(thing.stream)) for thing in asyncio.run(found()))
    assert things == {("erased", "memory"): 2, ("erased", "group"): 1, ("erased", "session"): 1, ("erased", "owner"): 1}


@pytest.mark.parametrize("seed", [0, 1, 3])
def test_guarantee_7_a_list_erases_exactly_the_data_that_was_erased_after_the_copy(seed: int, tmp_path: Path) -> None:
    """The copy is made halfway through a random history."""
    path, copy = tmp_path / "mnemolog.db", tmp_path / "copy" / "mnemolog.db"
    copy.parent.mkdir()

    def half(number: int) -> None:
        if number == 100:
            with closing(sqlite3.connect(path)) as source, closing(sqlite3.connect(copy)) as target:
                source.backup(target)

    scenes.make(path, seed, 200, half)

    async def applied() -> None:
        settings = Settings(data=tmp_path)
        async with open_audit_log(settings) as here:
            await erasure_list.write(here.log, 1, tmp_path / "list", to_text(2 * 10**15))
            last = await _there(here.log)
        known = list_file.read(tmp_path / "list")
        settings = replace(settings, data=copy.parent)
        async with connect(settings) as connection, open_audit_log(settings) as here, open_store(settings) as store:
            before = await _there(here.log)
            assert (await apply(here, connection.propose, store, known, lambda *_: None)).erased
            after = await _there(here.log)
            left = await find_returned(here.log, 1, known)
        assert not {thing for thing in left.things if thing.how == "erased"}
        erased = {link for link, line in known.links.items() if line.how == "erased"}
        assert before & erased, "nothing was erased after the copy: choose another seed"
        assert not after & erased
        assert after >= before & last, "what was there at the end is still there"

    asyncio.run(applied())
    result, _ = scenes.verify(copy)
    assert not result.found.count, result.found.said


async def _there(log: Facts) -> set[bytes]:
    """Return the links of all facts but erasures."""
    records = await read_facts(log, 0)
    facts = [record for record in records if record.value is not None and record.key != CONTROL_KEY]
    return {link_of(record) for record in facts if "took" not in canonical_json.reread(record.value or b"")["body"]}
