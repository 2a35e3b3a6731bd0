"""A gateway and a `vectors` worker that share only the views and Qdrant: who embeds which message, and when."""

import asyncio
import contextlib
import uuid
from functools import partial

import pytest

from mnemolog.cluster import qdrant
from mnemolog.cluster.clients import app_name
from mnemolog.cluster.erased_points import ErasedPoints
from mnemolog.domain.codec import encode_command
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.instrumentation import Instrumentation
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.process.clock import now
from mnemolog.projections.projector import Projector
from mnemolog.projections.qdrant_index.client import models_in
from mnemolog.projections.qdrant_index.dump import QdrantDump
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.search import ScopedSearch
from mnemolog.server.operator import envelope_of
from mnemolog.settings.settings import Settings
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support import qdrants, sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore
from tests.support.given import KEY
from tests.support.message_histories import Model
from tests.support.waiting import until_async

pytestmark = pytest.mark.contract
ANN = Scope("acme", "bot", "ann")


class Views(MemoryStore):
    """The store as a worker opens it."""

    def expect(self, partition, end):
        """This store is never lost."""


class Site:
    """A log and its views, a Qdrant, and the models of a gateway and of a worker."""

    def __init__(self, client, monkeypatch):
        self.settings = Settings(model="hashing", qdrant="http://q.invalid", topic_prefix=f"{uuid.uuid4().hex}.")
        self.log, self.views, self.client = MemoryLog(now), Views(), client
        self.sequencer = SequencerLoop(self.log, lambda: MemorySnapshot(KEY), Rules(), 0, 1)
        self.projector = Projector(self.log, self.views)
        self.gateway_model, self.worker_model = Model(), Model()
        self.watch = Instrumentation()
        self._monkeypatch = monkeypatch
        monkeypatch.setattr(qdrant, "create_qdrant_client", lambda *_: client)
        # The guard is middleware of HTTP, which Qdrant's local mode does not use.
        open_vectors = qdrant.open_vectors
        monkeypatch.setattr(qdrant, "open_vectors", lambda settings, embedder, **_: open_vectors(settings, embedder))
        monkeypatch.setattr(qdrant, "store", lambda _: self.views)
        monkeypatch.setattr(client, "close", partial(asyncio.sleep, 0))

    async def send(self, command):
        await self.log.append(0, [encode_command(envelope_of(ANN.tenant, command))])
        while await self.sequencer.step() is not None:
            pass
        while await self.projector.step():
            pass

    async def say(self, text, invoker="ann"):
        await self.send(sample_commands.add_message(text, agent=ANN.agent, invoker=invoker))

    @contextlib.asynccontextmanager
    async def run_worker(self):
        self._monkeypatch.setattr(qdrant, "load_indexed", lambda *_: self.worker_model)
        condition = PartitionHealth(0)
        async with qdrant.open_index_work(self.watch, self.settings, self.log, None) as work:
            working = asyncio.create_task(work(condition))
            try:
                await until_async(lambda: models_in(self.client, app_name(self.settings)))  # The alias comes last.
                yield
            finally:
                working.cancel()

    @contextlib.asynccontextmanager
    async def run_gateway(self):
        self._monkeypatch.setattr(qdrant, "load_indexed", lambda *_: self.gateway_model)
        async with qdrant.open_remote_search(self.settings) as index:
            await until_async(lambda: index.loading.ready)
            models = index.loading
            yield ScopedSearch(self.views, models, models, index.wait_indexed, wait=10, indexing=index.messages)

    @property
    def collection(self):
        return qdrant.describe_collection(self.settings, self.worker_model).name

    async def count_points(self):
        return len([point async for point in QdrantDump(self.client, app_name(self.settings)).points()])

    async def has_points(self, count):
        return await self.count_points() == count


async def find_by_meaning(search, query):
    answers = []

    async def is_whole():
        answers.append(await search.find_messages(ANN, MessageQuestion(query)))
        return not answers[-1].waiting

    await until_async(is_whole)
    return [hit.message for hit in answers[-1].hits]


@pytest.fixture(params=["local", "front", "server"])
def tell(request, monkeypatch):
    async def run(story):
        client = qdrants.open_client(request.param)
        close, site = client.close, Site(client, monkeypatch)
        await site.sequencer.start()
        try:
            await story(site)
        finally:
            await client.delete_collection(site.collection)
            await close()

    return lambda story: asyncio.run(run(story))


def test_the_worker_embeds_the_messages_of_who_is_searched_and_the_gateway_only_the_query(tell):
    async def story(site):
        await site.say("green tea")
        await site.say("black coffee")
        await site.say("never searched", invoker="bob")
        async with site.run_worker(), site.run_gateway() as search:
            assert await site.count_points() == 0
            tea, _ = await find_by_meaning(search, "tea")
            assert tea["content"] == "green tea"
            await site.say("still not searched", invoker="bob")
            await site.say("warm milk")
            await until_async(partial(site.has_points, 3))  # without another search
            await site.send(sample_commands.delete_message(tea["id"]))
            await until_async(partial(site.has_points, 2))
            assert {hit["content"] for hit in await find_by_meaning(search, "tea")} == {"black coffee", "warm milk"}
        assert sorted(site.worker_model.texts) == ["black coffee", "green tea", "warm milk"]
        assert set(site.gateway_model.texts) == {"tea"}
        assert not site.views.all_attachments

    tell(story)


def test_a_request_names_no_person_and_waits_for_a_worker(tell):
    async def story(site):
        for number in range(100):
            await site.say(f"tea number {number}")
        async with site.run_worker():
            pass
        async with site.run_gateway() as search:
            hits, waiting = await search.find_messages(ANN, MessageQuestion("number 7", limit=1))
            assert (hits[0].message["content"], waiting) == ("tea number 7", 100)

        async def read_requests():
            records, _ = await site.client.scroll(site.collection, limit=1_000)
            return [record.payload for record in records if "request" in record.payload]

        await until_async(read_requests)
        (request,) = await read_requests()
        assert not {ANN.agent, ANN.invoker} & set(request.values())
        site.worker_model.gate.clear()
        async with site.run_worker():
            registry = site.watch.metrics.registry
            await until_async(lambda: registry.get_sample_value("mnemolog_messages_unembedded") == 100)
            site.worker_model.gate.set()
            await until_async(partial(site.has_points, 100))
            assert not await read_requests()

    tell(story)


async def erase_and_wait(site, message):
    """Erase a message, and wait until the worker has passed that."""
    await site.send(sample_commands.delete_message(message))
    index = QdrantDump(site.client, app_name(site.settings))

    async def has_passed():
        return await index.checkpoint(0) == await site.log.end(0)

    await until_async(has_passed)


async def list_messages(site):
    return [record.headers["ce_subject"].removeprefix("message/") for record in await site.log.facts(0, 0, 100)]


def test_a_message_that_was_never_embedded_leaves_no_marker(tell):
    async def story(site):
        await site.say("never searched")
        async with site.run_worker():
            (message,) = await list_messages(site)
            await erase_and_wait(site, message)
        assert not await site.client.retrieve(site.collection, [message])

    tell(story)


@pytest.mark.parametrize("late_step", ["reserve", "apply"])
def test_guarantee_7_a_message_that_is_erased_while_it_is_embedded_gets_no_vector(tell, monkeypatch, late_step):
    async def story(site):
        await site.say("green tea")
        (message,) = await list_messages(site)
        original, written = getattr(QdrantVectors, late_step), asyncio.Event()

        async def erase_first(index, *arguments):
            if message in str(arguments[: 1 if late_step == "reserve" else 2]):
                await erase_and_wait(site, message)
            await original(index, *arguments)

        add = qdrant.ReservingVectors.add

        async def add_and_tell(*arguments):
            await add(*arguments)
            written.set()

        monkeypatch.setattr(QdrantVectors, late_step, erase_first)
        monkeypatch.setattr(qdrant.ReservingVectors, "add", add_and_tell)
        async with site.run_worker(), site.run_gateway() as search:
            await search.find_messages(ANN, MessageQuestion("tea"))
            async with asyncio.timeout(120):
                await written.wait()
        assert await site.count_points() == 0

    tell(story)


def test_erased_points_count_as_not_gone_until_a_worker_removes_them(tell):
    async def story(site):
        check = ErasedPoints(site.log, QdrantDump(site.client, app_name(site.settings)), 1)
        await site.send(sample_commands.add_memory("likes tea"))
        assert (await check()).amount == 0, "there is no collection yet"
        async with site.run_worker():
            await until_async(partial(site.has_points, 1))
        (fact,) = await site.log.facts(0, 0, 1)
        before = now()
        await site.send(sample_commands.delete_memory(fact.headers["ce_subject"]))
        for _ in range(2):
            place, amount, since = await check()
            assert (place, amount, before <= since <= now()) == ("vectors", 1, True)
        async with site.run_worker():
            await until_async(partial(site.has_points, 0))
        assert await check() == ("vectors", 0, None)

    tell(story)
