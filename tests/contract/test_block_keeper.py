"""On Redis, queued word blocks are built by the block keeper, and never stored by readers."""

import asyncio
import random
import threading
from contextlib import asynccontextmanager

import pytest

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.records import START
from mnemolog.domain.values.view_ops import Drop, Put, Rank, Rescore
from mnemolog.projections import block_keeper
from mnemolog.projections.block_keeper import BlockKeeper
from mnemolog.projections.messages import table as message_table
from mnemolog.projections.redis_store.plan import PartitionKeys
from mnemolog.projections.views import keys
from mnemolog.projections.words import blocks, owners
from mnemolog.projections.words.blocks import BlockStore
from tests.support.redis_servers import SHARED
from tests.support.redis_stores import Corner
from tests.support.waiting import until_async

pytestmark = [pytest.mark.contract, pytest.mark.timeout(120)]
BLOCK_ROWS = 200
LOOSE_ROWS = 64
NOW = 1_800_000_000_000_000


def name_messages(person):
    return keys.by_owner("messages", 'a "quoted" \\ tenant', "assistant", person)


ANN, BOB = name_messages("ann"), name_messages("bob")
MEMORIES = keys.index("changed", "acme", "assistant", "ann")


class Views:
    """Views in a real Redis server, with a record of the row ids in each block that was built."""

    def __init__(self, url):
        self.corner = Corner(url)
        self.store = self.corner.store()
        self.wire = self.corner.wire()
        self.made = []
        self._offset = 0
        self._number = 0

    async def apply(self, ops, partition=0):
        self._offset += 1
        assert await self.store.apply(partition, 0, ops, Checkpoint(self._offset, START)) == "applied"

    async def add(self, index, rows, partition=0, *, at_once=False, **fields):
        """Add rows and return their keys. The scores are distinct unless `at_once` is set."""
        numbers = range(self._number, self._number + rows)
        self._number += rows
        ops = []
        for number in numbers:
            row = {"id": f"row-{number}", "content": f"tea {number}", "role": "USER", "group": "chat", "created": 1}
            row |= {"number": number, "ordinal": number, "text_version": 0, **fields}
            ops += [Put(row["id"], row), Rank(row["id"], "owner", index, NOW + (numbers[0] if at_once else number))]
        await self.apply(ops, partition)
        return [f"row-{number}" for number in numbers]

    async def touch(self, key):
        self._number += 1
        await self.apply([Rescore(key, "owner", NOW + self._number - 1)])

    async def read_queue(self, partition=0):
        (names,) = await self.wire.ask(("ZRANGE", PartitionKeys(self.corner.app, "1", partition).block_queue, 0, -1))
        return [name.decode() for name in names]

    async def list_sizes(self, index):
        return [span.rows for span, _ in await self.store.blocks(0, index, "words", limit=1_000)]

    @asynccontextmanager
    async def run_keeper(self, *partitions, measure_room=None):
        """Run a block keeper with its own store connection, as a new process would."""
        keeper = BlockKeeper(self.corner.store(), measure_room)
        for partition in partitions or [0]:
            keeper.request(partition)
        task = asyncio.create_task(keeper.run())
        try:
            yield keeper
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def wait_for_queue(self, expected=(), partition=0):
        await until_async(lambda: self.read_queue(partition), 0.005, accept=lambda queue: queue == list(expected))

    async def make_blocks(self):
        async with self.run_keeper():
            await self.wait_for_queue()


@pytest.fixture
def runner():
    with asyncio.Runner() as opened:
        yield opened


@pytest.fixture(params=SHARED)
def views(request, runner, monkeypatch):
    opened = Views(SHARED[request.param]())
    monkeypatch.setattr(blocks, "BLOCK_ROWS", BLOCK_ROWS)
    monkeypatch.setattr(block_keeper, "_GATHER_SECONDS", 0.001)
    monkeypatch.setattr(block_keeper, "_RETRY_SECONDS", 0.01)
    for module in (message_table, owners):

        def record(rows, make_fields=module.make_block_fields):
            fields = make_fields(rows)
            opened.made.append([row["id"] for row in rows])
            return fields

        monkeypatch.setattr(module, "make_block_fields", record)
    yield opened
    runner.run(opened.corner.clear())
    runner.run(opened.corner.close())


def list_ids(rows):
    return {"ids": [row["id"] for row in rows]}


def test_blocks_are_built_only_for_owners_with_many_rows(runner, views):
    async def scenario():
        await views.add(ANN, 450)
        await views.add(MEMORIES, LOOSE_ROWS + 1)
        await views.add(BOB, LOOSE_ROWS)
        await views.add(name_messages("cem"), 300, at_once=True)
        await views.add(keys.by_key_or_group("messages", "acme", "group", "owner", "assistant", "ann"), 100)
        assert await views.read_queue() == [ANN, MEMORIES]
        await views.make_blocks()
        assert [await views.list_sizes(index) for index in (ANN, MEMORIES, BOB)] == [[200, 200], [64], []]
        assert sum(map(len, views.made)) == 464, "no row is split twice"
        stored, _ = await BlockStore(views.store, 0, MEMORIES).load_words(list_ids)
        assert len(stored[0].fields["memories"]) == 64

    runner.run(scenario())


def test_a_reader_builds_missing_blocks_without_storing_them(runner, views):
    async def scenario():
        ids = await views.add(ANN, 300)
        await views.make_blocks()
        await views.apply([Drop(ids.pop(0))])
        ids += await views.add(ANN, 70)
        stored, newest = await BlockStore(views.store, 0, ANN).load_words(list_ids)
        assert [key for block in stored for key in block.fields["ids"]] + [key for _, key, _ in newest] == ids
        assert ["terms" in block.fields for block in stored] == [False, True, False], "what is stored is not made again"
        assert await views.list_sizes(ANN) == [99]

    runner.run(scenario())


def test_an_erasure_rebuilds_one_block_and_erasing_everything_leaves_no_keys(runner, views):
    async def scenario():
        ids = await views.add(ANN, 801)
        await views.make_blocks()
        views.made.clear()
        await views.apply([Drop(key) for key in ids[:201]])
        await views.make_blocks()
        assert views.made == [ids[201:400]]
        await views.apply([Drop(ids[500])])
        assert await views.read_queue() == [ANN]
        await views.apply([Drop(key) for key in ids])
        assert await views.corner.keys() == [PartitionKeys(views.corner.app, "1", 0).checkpoint]

    runner.run(scenario())


def test_the_cost_per_row_stays_constant_as_the_history_grows(runner, views):
    async def scenario():
        for _ in range(30):
            await views.add(ANN, 70)
            await views.make_blocks()
        assert sum(map(len, views.made)) <= 2_100 * BLOCK_ROWS / LOOSE_ROWS
        assert set((await views.list_sizes(ANN))[:-1]) == {BLOCK_ROWS}

    runner.run(scenario())


def test_blocks_are_built_round_robin_across_owners_and_partitions(runner, views):
    async def scenario():
        first = await views.add(ANN, 801)
        second = await views.add(BOB, 201)
        third = await views.add(BOB, 201, partition=1)
        async with views.run_keeper(0, 1):
            await views.wait_for_queue()
            await views.wait_for_queue(partition=1)
        starts = [ids[0] for ids in views.made]
        assert [start for start in starts if start != third[0]] == [first[0], second[0], *first[200:800:200]]
        assert starts.index(third[0]) <= 1

    runner.run(scenario())


def test_new_block_builder_resumes_the_work_of_one_that_died(runner, views, monkeypatch):
    begun = threading.Event()
    dead = threading.Event()

    def hang(_):
        begun.set()
        dead.wait()
        return {}

    async def scenario():
        await views.add(ANN, 401)
        with monkeypatch.context() as patched:
            patched.setattr(message_table, "make_block_fields", hang)
            async with views.run_keeper():
                await asyncio.to_thread(begun.wait)
                await views.add(BOB, 1)  # Writes continue while the keeper is stuck.
        dead.set()
        await views.make_blocks()
        assert await views.list_sizes(ANN) == [200, 200]

    runner.run(scenario())


def test_guarantee_7_a_block_built_during_an_erasure_is_rebuilt(runner, views, monkeypatch):
    begun = threading.Event()
    erased = threading.Event()

    def wait_for_erasure(rows):
        begun.set()
        erased.wait()
        return list_ids(rows)

    async def scenario():
        ids = await views.add(ANN, 101)
        monkeypatch.setattr(message_table, "make_block_fields", wait_for_erasure)
        async with views.run_keeper():
            await asyncio.to_thread(begun.wait)
            await views.apply([Drop(ids[0])])
            erased.set()
            await views.wait_for_queue()
        assert [block.fields["ids"] async for block in BlockStore(views.store, 0, ANN).read("words")] == [ids[1:100]]

    runner.run(scenario())


def test_blocks_are_built_once_a_full_store_has_room_again(runner, views):
    made_while_full = []

    async def measure_room():
        if len(made_while_full) == 5:
            return 1 << 30
        made_while_full.append(len(views.made))
        return 1_000

    async def scenario():
        await views.add(ANN, 201)
        async with views.run_keeper(measure_room=measure_room):
            await views.wait_for_queue()
        assert (made_while_full, await views.list_sizes(ANN)) == ([0] * 5, [200])

    runner.run(scenario())


def test_a_damaged_row_does_not_block_other_owners_and_its_content_is_not_logged(runner, views, caplog):
    async def scenario():
        await views.add(ANN, 100, number="a secret")
        await views.add(BOB, 401)
        async with views.run_keeper():
            await views.wait_for_queue([ANN])
        assert await views.list_sizes(BOB) == [200, 200]

    runner.run(scenario())
    assert "may be slower: ValueError" in caplog.text
    assert "a secret" not in caplog.text


def test_idle_and_suspended_partitions_are_not_polled(runner, views, monkeypatch):
    asked = []
    rotate = type(views.store).rotate_block_queue

    async def record(store, partition):
        asked.append(partition)
        return await rotate(store, partition)

    async def scenario():
        await views.add(BOB, 1)
        await views.add(BOB, 100, partition=1)
        await views.add(ANN, 801, partition=2)
        async with views.run_keeper(0, 1, 2) as keeper:
            keeper.suspend(1)
            await views.wait_for_queue(partition=2)
            assert (asked.count(0), asked.count(1)) == (1, 0)
            keeper.request(1)
            await views.wait_for_queue(partition=1)

    monkeypatch.setattr(type(views.store), "rotate_block_queue", record)
    runner.run(scenario())


@pytest.mark.parametrize("seed", range(3))
def test_after_random_changes_few_rows_remain_outside_blocks(runner, views, seed):
    """The block keeper runs concurrently, while a dictionary tracks the expected rows."""
    chance = random.Random(seed)

    async def scenario():
        ids = {}
        async with views.run_keeper() as keeper:
            for _ in range(40):
                ids |= dict.fromkeys(
                    await views.add(MEMORIES, chance.choice([1, 30, 250]), at_once=chance.random() < 0.3)
                )
                await views.touch(chance.choice(list(ids)))
                start = chance.randrange(len(ids))
                dropped = list(ids)[start : start + chance.choice([0, 1, 220])][1:]
                await views.apply([Drop(key) for key in dropped])
                ids = {key: None for key in ids if key not in dropped}
                keeper.request(0)
            await views.wait_for_queue()
        loaded, newest = await BlockStore(views.store, 0, MEMORIES).load_words(list_ids)
        stored = [memory["id"] for block in loaded for memory in block.fields.get("memories", ())]
        loose = [key for block in loaded for key in block.fields.get("ids", ())] + [key for _, key, _ in newest]
        assert sorted(stored + loose) == sorted(ids)
        assert len(loose) <= LOOSE_ROWS

    runner.run(scenario())


def test_an_old_format_block_is_ignored_and_removed_by_an_erasure_or_the_next_write(runner, views):
    blocks_key = PartitionKeys(views.corner.app, "1", 0).blocks(ANN)

    async def story():
        ids = await views.add(ANN, 150)
        await views.make_blocks()
        first, second = f"0 {NOW + 9} 10 words", f"{NOW + 10} {NOW + 148} 139 words"
        await views.wire.ask(("DEL", blocks_key), ("HSET", blocks_key, first, "of 0.2.0", second, "of 0.2.0"))
        assert await views.list_sizes(ANN) == []
        await views.apply([Drop(ids[0])])
        assert await views.wire.ask(("HKEYS", blocks_key)) == [[second.encode()]]
        await views.make_blocks()
        assert await views.list_sizes(ANN) == [148]
        assert await views.wire.ask(("HLEN", blocks_key)) == [1]

    runner.run(story())


def test_store_tracks_whether_a_partition_may_need_new_blocks(views, runner):
    runner.run(views.add(ANN, LOOSE_ROWS))
    assert not views.store.may_lack_blocks(0)
    assert views.store.may_lack_blocks(1), "it has not written there"

    runner.run(views.add(ANN, 1))
    runner.run(views.add(BOB, 1))
    assert views.store.may_lack_blocks(0)

    runner.run(views.make_blocks())
    runner.run(views.add(BOB, 1))
    assert not views.store.may_lack_blocks(0)

    assert runner.run(views.store.apply(0, 0, [], Checkpoint(1, START))) == "duplicate"
    assert views.store.may_lack_blocks(0), "another projector has written the batch"
