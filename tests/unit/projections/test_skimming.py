"""In a folder, the vector index skips the facts of sessions, and still keeps a checkpoint that matches the log."""

import asyncio

import pytest

from mnemolog import Memory
from mnemolog.domain.ports.checkpoints import advance_checkpoint
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.server.data_folder import FolderFiles

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("limit", [1, 7, 1_000])
def test_a_skimmed_page_has_every_other_record_and_gives_the_same_checkpoints(tmp_path, limit):
    with Memory(tmp_path, model="hashing", tenant="acme/session") as memory:
        order = memory.session("order", user="ann")
        for number in range(3):
            order.add_many([{"type": "step"}] * 10)
            order.delete_event(10 * number)
            memory.add(f"Note {number}.", user="ann")

    async def read_pages():
        log = FolderFiles(tmp_path).log()
        try:
            starts = range(0, await log.end(0), limit)
            return [(await log.facts(0, start, limit), await log.skim_facts(0, start, limit)) for start in starts]
        finally:
            await log.close()

    for whole, skimmed in asyncio.run(read_pages()):
        assert skimmed[-1:] == whole[-1:]
        assert all("/session/session/" in record.key for record in whole if record not in skimmed)
        assert limit < 1_000 or len(skimmed) < len(whole) / 2
        for count, last in enumerate(skimmed, start=1):  # A batch may end at any record.
            expected = advance_checkpoint(Checkpoint(0), whole[: whole.index(last) + 1])
            assert advance_checkpoint(Checkpoint(0), skimmed[:count]) == expected
