"""A `vectors` worker embeds all messages from the log, but does more urgent work first."""

import asyncio
import threading
from dataclasses import replace
from functools import partial

import pytest
from qdrant_client import models

from mnemolog.cluster.qdrant import describe_collection
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.model_thread import ModelThread
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors import message_feed
from tests.support import sample_commands
from tests.support.vector_sites import ANN, find_by_meaning, list_messages, run_story
from tests.support.waiting import until_async

pytestmark = pytest.mark.contract


@pytest.fixture(params=["local", "server"])
def tell(request, monkeypatch):
    return partial(run_story, request.param, monkeypatch)


async def add_history(site, count, invoker="ann"):
    texts = [f"parcel {number} of {invoker}" for number in range(count)]
    for start in range(0, count, 50):
        await site.send(sample_commands.add_messages(*texts[start : start + 50], invoker=invoker))
    return texts


def test_published_history_is_embedded_before_the_first_search(tell):
    async def story(site):
        texts = await add_history(site, 80)
        await site.send(sample_commands.add_message("a tool's result", role="TOOL"))
        async with site.run_worker(), site.run_gateway() as search:
            await site.send(sample_commands.add_message("green tea", agent="shop", invoker="bob"))
            await site.wait_for_points(81)
            assert (await search.find_messages(ANN, MessageQuestion("parcel"))).waiting == 0
            await site.say("warm milk")
            await site.wait_for_points(82)
        assert sorted(site.worker_model.texts) == sorted([*texts, "green tea", "warm milk"])

    tell(story)


def test_backlog_is_fully_counted_but_only_partly_loaded_into_memory(tell, monkeypatch):
    for name in ("_QUEUED_MESSAGES", "_PAGE_FACTS", "BATCH_MESSAGES"):
        monkeypatch.setattr(message_feed, name, 10)
    lengths, enqueue = [], message_feed._Backlog._enqueue

    def note_length(backlog, records):
        enqueue(backlog, records)
        lengths.append(len(backlog.queue))

    monkeypatch.setattr(message_feed._Backlog, "_enqueue", note_length)

    async def story(site):
        await site.say("before the restart")
        async with site.run_worker():
            await site.wait_for_points(1)
        texts = await add_history(site, 95)
        site.worker_model.gate.clear()
        async with site.run_worker() as condition:
            await until_async(lambda: site.backlog == 95 and not condition.trouble)
            await site.send(sample_commands.delete_message((await list_messages(site))[-1]))
            await site.say("the latest")
            await until_async(lambda: site.backlog == 96)
            site.worker_model.gate.set()
            await site.wait_for_points(96)
        assert site.worker_model.texts == ["before the restart", *texts[:-1], "the latest"]
        assert max(lengths) < 20

    tell(story)


def test_message_backlog_does_not_delay_memories_erasures_or_searches(tell, monkeypatch):
    async def story(site):
        monkeypatch.setattr(ModelThread, "run_when_idle", lambda *_: asyncio.Future())
        await add_history(site, 150, invoker="bob")
        await site.say("green tea")
        async with site.run_worker() as condition, site.run_gateway() as search:
            await until_async(lambda: site.backlog == 151)
            (tea,) = await find_by_meaning(search, "tea")
            await site.say("warm milk")
            await site.send(sample_commands.add_memory("likes tea"))
            await until_async(partial(site.has_points, 3))
            await site.send(sample_commands.delete_message(tea["id"]))
            await until_async(partial(site.has_points, 2))
            assert not condition.trouble

    tell(story)


def test_messages_of_a_searching_user_are_embedded_without_waiting_for_a_full_batch(tell, monkeypatch):
    async def story(site):
        monkeypatch.setattr(message_feed, "_BATCH_INTERVAL_SECONDS", 3_600)
        monkeypatch.setattr(message_feed, "_POLL_SECONDS", 1.0)  # Let the indexer see the message before the feed does.
        await site.say("green tea")
        async with site.run_worker(), site.run_gateway() as search:
            await site.wait_for_points(1)
            await site.say("black coffee")
            await find_by_meaning(search, "tea")
            await until_async(lambda: site.backlog == 1)
            await site.say("warm milk")
            await site.wait_for_points(3)
        assert site.worker_model.texts == ["green tea", "black coffee", "warm milk"]

    tell(story)


def test_urgent_model_tasks_run_before_background_tasks():
    async def run(thread):
        steps, gate = [], threading.Event()
        thread.submit(gate.wait)
        background = asyncio.create_task(thread.run_when_idle(steps.append, "background"))
        await asyncio.sleep(0)
        thread.submit(steps.append, "urgent")
        gate.set()
        await background
        return steps

    with ModelThread() as thread:
        assert asyncio.run(run(thread)) == ["urgent", "background"]


@pytest.mark.parametrize("loss", ["deleted", "emptied"])
def test_a_lost_collection_is_refilled(tell, loss):
    async def story(site):
        await site.say("green tea")
        await site.say("black coffee")
        async with site.run_worker():
            await site.wait_for_points(2)
            if loss == "deleted":
                await site.client.delete_collection(site.collection)
            else:
                await site.client.delete(site.collection, models.Filter())
            await site.wait_for_points(2)

    tell(story)


def test_messages_embedded_for_a_search_are_not_embedded_again(tell):
    async def story(site):
        await site.say("green tea")
        await site.say("black coffee", invoker="bob")
        async with site.run_worker(), site.run_gateway() as search:
            await find_by_meaning(search, "tea")
        site.settings = replace(site.settings, qdrant_messages="all")
        async with site.run_worker():
            await site.wait_for_points(2)
        assert site.worker_model.texts == ["green tea", "black coffee"]

    tell(story, qdrant_messages="searched")


def test_worker_survives_an_invalid_checkpoint_and_a_text_that_fails_to_embed(tell):
    async def story(site):
        index = QdrantVectors(site.client, describe_collection(site.settings, site.worker_model))
        await index.prepare()
        await index.save_message_checkpoint(0, Checkpoint(500))
        await site.send(sample_commands.add_messages("poison", "green tea"))
        async with site.run_worker():
            await site.wait_for_points(2)
        assert (await index.load_message_checkpoint(0)).offset == 2

    tell(story)


def test_failed_write_is_retried_even_if_it_reached_one_replica(tell, monkeypatch):
    writes, fill_reserved = [], QdrantVectors.fill_reserved

    async def fail_once(index, points):
        await fill_reserved(index, points)
        writes.append(len(points))
        if len(writes) == 1:
            raise Unavailable

    async def story(site):
        monkeypatch.setattr(QdrantVectors, "fill_reserved", fail_once)
        await site.say("green tea")
        async with site.run_worker():
            await site.wait_for_points(1)
        assert writes == [1, 1]

    tell(story)
