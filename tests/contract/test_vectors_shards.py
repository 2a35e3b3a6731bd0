"""Erasures still work when Qdrant is full or one of its shards was restored."""

import asyncio
import uuid
from contextlib import nullcontext
from functools import partial

import httpx
import pytest
from qdrant_client import models

from mnemolog.cluster.qdrant import describe_collection
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_index import checkpoints
from mnemolog.projections.qdrant_index.client import Collection, connect, upsert
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.qdrant_index.shards import locate_shard
from mnemolog.projections.vectors.points import IndexFull, encode_checkpoint, make_checkpoint_id
from mnemolog.projections.views import keys
from tests.support import qdrants, sample_commands
from tests.support.vector_sites import ANN, run_story
from tests.support.waiting import until_async

pytestmark = pytest.mark.contract
SHARDS = 3
FORWARDED = "Service internal error: Failed to apply update with Medium ordering via leader peer 7"


@pytest.fixture(params=["front", "server"])
def tell(request, monkeypatch):
    return partial(run_story, request.param, monkeypatch, qdrant_shards=SHARDS)


def open_index(site):
    return QdrantVectors(site.client, describe_collection(site.settings, site.worker_model))


async def add_texts(site, invoker, count):
    texts = [f"{invoker} has planted {number} tulips" for number in range(count)]
    await site.send(sample_commands.add_messages(*texts, invoker=invoker))
    for text in texts:
        await site.send(sample_commands.add_memory(text, invoker=invoker))


async def erase_texts(site, invoker):
    await site.send(sample_commands.delete_conversation(invoker=invoker))
    for _, _, row in await site.views.page(0, keys.by_owner("memories", *ANN._replace(invoker=invoker))):
        await site.send(sample_commands.delete_memory(row["id"]))


async def read_points(site):
    records, _ = await site.client.scroll(site.collection, limit=1_000, with_vectors=True)
    return [models.PointStruct(id=record.id, vector=record.vector, payload=record.payload) for record in records]


async def list_vectors(site):
    return {point.id for point in await read_points(site) if any(point.vector)}


async def restore_shard(site, snapshot, shard):
    def select(points):
        return [point for point in points if locate_shard(uuid.UUID(point.id), SHARDS) == shard]

    await site.client.delete(site.collection, [point.id for point in select(await read_points(site))])
    if snapshot:
        await site.client.upsert(site.collection, select(snapshot))


def test_guarantee_7_restoring_a_single_shard_triggers_a_replay(tell):
    async def story(site):
        await add_texts(site, "eve", 12)
        async with site.run_worker():
            await site.wait_for_points(24)
            snapshot = await read_points(site)
            await erase_texts(site, "eve")
            await site.wait_for_points(0)
            await add_texts(site, "ann", 12)
            await site.wait_for_points(24)
        expected, index, end = await list_vectors(site), open_index(site), await site.log.end(0)

        for shard, restored in [(0, snapshot), (1, snapshot), (2, snapshot), (0, []), (1, [])]:
            await restore_shard(site, restored, shard)
            assert (await index.checkpoint(0) or 0) <= 24, "a search must not take the index for complete"
            async with site.run_worker():
                await until_async(partial(list_vectors, site), accept=expected.__eq__)
                await until_async(partial(index.checkpoint, 0), accept=lambda offset: offset == end)

    tell(story)


@pytest.mark.parametrize("shard", range(SHARDS))
def test_restored_shard_is_detected_despite_later_batches(tell, shard):
    async def story(site):
        index = open_index(site)
        await index.apply(0, [], [], 5)
        snapshot = await read_points(site)
        await index.apply(0, [], [], 9)
        await restore_shard(site, snapshot, shard)
        for offset in (9, 12, 15):
            await index.apply(0, [], [], offset)
        assert await index.checkpoint(0) == 5

    tell(story)


def test_workers_of_0_6_0_and_the_current_version_can_share_a_checkpoint(tell):
    async def story(site):
        index, first_id = open_index(site), str(make_checkpoint_id(0))
        await index.prepare()
        for offset in (10, 20):
            fields, zeros = encode_checkpoint(0, offset), [0.0] * site.worker_model.dimension
            await site.client.upsert(site.collection, [models.PointStruct(id=first_id, vector=zeros, payload=fields)])
            assert await index.checkpoint(0) == offset
            await index.apply(0, [], [], offset + 1)
            assert await open_index(site).checkpoint(0) == offset + 1
            assert (await site.client.retrieve(site.collection, [first_id]))[0].payload["offset"] == offset + 1

    tell(story)


def test_a_checkpoint_that_may_have_missed_a_replica_is_rolled_back(tell, monkeypatch):
    async def lose_answer(*arguments):
        await upsert(*arguments)
        raise Unavailable

    async def story(site):
        index = open_index(site)
        await index.apply(0, [], [], 5)
        with monkeypatch.context() as patch:
            patch.setattr(checkpoints, "upsert", lose_answer)
            with pytest.raises(Unavailable):
                await index.apply(0, [], [], 9)
        assert await index.load_checkpoint(0) == Checkpoint(5)

    tell(story)


@pytest.mark.parametrize(
    ("status", "reason", "is_full"),
    [
        (507, "Insufficient storage: the quota is reached", True),
        (500, f"{FORWARDED}: Insufficient storage: the quota is reached", True),
        (500, f"{FORWARDED}: No space left on device", True),
        (500, f"{FORWARDED}: Timeout error", False),
    ],
)
def test_index_full_error_is_recognised_in_a_forwarded_write(status, reason, is_full):
    """Only `IndexFull` allows erasures to proceed while new points are skipped."""
    transport = httpx.MockTransport(lambda _: httpx.Response(status, json={"status": {"error": reason}}))
    client = connect("http://qdrant.invalid", transport=transport)

    with pytest.raises(Unavailable, match=reason) as raised:
        asyncio.run(upsert(client, Collection("app", "model", 2), [models.PointsList(points=[])]))
    assert isinstance(raised.value, IndexFull) is is_full


def test_guarantee_7_a_full_qdrant_still_erases_and_catches_up_later(tell):
    async def set_full(site, *, is_full):
        limit = models.StrictModeConfig(enabled=is_full, max_points_count=1)
        await site.client.update_collection(site.collection, strict_mode_config=limit)
        with pytest.raises(IndexFull) if is_full else nullcontext():
            index = open_index(site)
            for _ in range(40 if is_full else 1):  # A server counts its points only at every 32nd write.
                await index.reserve([str(uuid.UUID(int=1))])

    async def story(site):
        await add_texts(site, "eve", 3)
        await add_texts(site, "bob", 2)
        async with site.run_worker():
            await site.wait_for_points(10)
        await set_full(site, is_full=True)
        await site.send(sample_commands.add_memory("waits for room"))
        await site.say("waits, too")

        async with site.run_worker() as condition:
            await until_async(lambda: "is rejecting new points" in condition.trouble and site.backlog == 1)
            for invoker, left in (("eve", 4), ("bob", 0)):
                await erase_texts(site, invoker)
                await until_async(partial(site.has_points, left))
            assert site.worker_model.texts.count("waits for room") == 1

            await set_full(site, is_full=False)
            await site.wait_for_points(2)
            assert not condition.trouble

    tell(story)


def test_the_server_stores_each_point_in_the_computed_shard(monkeypatch):
    async def story(site):
        ids = [uuid.UUID(int=number) for number in range(300)]
        await open_index(site).reserve(list(map(str, ids)))
        async with httpx.AsyncClient(base_url=qdrants.shared_server(), trust_env=False) as http:
            for shard in range(7):
                path = f"/collections/{site.collection}/shards/{shard}/points"
                points = (await http.post(path, json={"ids": list(map(str, ids))})).json()["result"]
                assert {point["id"] for point in points} == {str(id_) for id_ in ids if locate_shard(id_, 7) == shard}

    run_story("server", monkeypatch, story, qdrant_shards=7)
