"""A query for one slot reads all of its facts and few others, even while the views lag."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.values.records import FactRecord
from mnemolog.projections.projector import Projector
from tests.support.audit.busy import Folder
from tests.support.sample_commands import add_memory, add_message, create_client, delete_memory

pytestmark = pytest.mark.unit


class CountingLog:
    """A log that counts what is read."""

    def __init__(self, log: Facts) -> None:
        self._log, self.read = log, 0
        self.end, self.commands, self.bounds = log.end, log.commands, log.bounds

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        found = await self._log.facts(partition, start, limit)
        self.read += len(found)
        return found


async def everything(log: Facts) -> list[FactRecord]:
    """Return all records as an audit reads them."""
    return [record async for page in pages(log, 0) for record in page]


def test_the_slot_reader_returns_only_the_facts_of_its_slot(tmp_path: Path) -> None:
    """Checked before and after further writes and erasures. Includes credentials, whose streams have no id."""

    async def story() -> None:
        folder = Folder(tmp_path / "log.db")
        await folder.sequencing.start()
        log, index = CountingLog(folder.log), FactIndex(folder.store)
        older = await index.slots([])
        ids: list[str] = []
        for turn in range(3):
            commands = [add_memory(f"text {n}", invoker=f"{n % 40}") for n in range(120)]
            ids += await folder.say(*commands, add_message("hello", invoker=f"{turn}"), create_client(f"c{turn}"))
            await folder.say(delete_memory(ids[turn]))
            whole = [record for record in await everything(log) if "slot" in record.headers]
            slots = {int(record.headers["slot"]) for record in whole}
            assert len(slots) > 30
            while await Projector(folder.log, folder.store).step():
                pass
            for slot in slots:
                log.read = 0
                found = await everything((await index.slots([slot])).reader(log))
                assert [one for one in found if one.value] == [one for one in whole if int(one.headers["slot"]) == slot]
                assert log.read < len(whole) / 5
            if turn:
                assert [one for one in await everything(older.reader(log)) if "slot" in one.headers] == whole
            older = await index.tenant("acme")
        await folder.log.close()

    asyncio.run(story())
