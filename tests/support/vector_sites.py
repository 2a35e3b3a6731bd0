"""A gateway and a `vectors` worker in one process, which share only a log, its views and Qdrant."""

import asyncio
import contextlib
import uuid
from functools import partial

from mnemolog.cluster import message_feeds, qdrant
from mnemolog.cluster.clients import app_name
from mnemolog.domain.codec import encode_command
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.instrumentation import Instrumentation
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.process.clock import now
from mnemolog.projections.projector import Projector
from mnemolog.projections.qdrant_index.client import CollectionMissing, models_in
from mnemolog.projections.qdrant_index.dump import QdrantDump
from mnemolog.projections.vectors import message_feed
from mnemolog.recall.search import ScopedSearch
from mnemolog.server.operator import envelope_of
from mnemolog.settings.settings import Settings
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support import qdrants, sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore
from tests.support.given import KEY
from tests.support.logs import read_facts
from tests.support.message_histories import Model
from tests.support.waiting import until_async

ANN = Scope("acme", "bot", "ann")


class Views(MemoryStore):
    """A test double for the store that a worker opens."""

    def expect(self, partition, end):
        """Do nothing, because this store never loses data."""


class Log(MemoryLog):
    """A test double for the log that a worker opens."""

    def pass_markers(self, _partition, offset):
        return offset


class Site:
    """A log and its views, a Qdrant, and the models of a gateway and of a worker."""

    def __init__(self, client, monkeypatch, **settings):
        self.settings = Settings(
            model="hashing", qdrant="http://q.invalid", topic_prefix=f"{uuid.uuid4().hex}.", **settings
        )
        self.log, self.views, self.client = Log(now), Views(), client
        self.sequencer = SequencerLoop(self.log, lambda: MemorySnapshot(KEY), Rules(), 0, 1)
        self.projector = Projector(self.log, self.views)
        self.gateway_model, self.worker_model = Model(), Model()
        self.watch = Instrumentation()
        self._monkeypatch = monkeypatch
        monkeypatch.setattr(qdrant, "create_qdrant_client", lambda *_: client)
        # The guard is HTTP middleware, which Qdrant's local mode does not use.
        open_vectors = qdrant.open_vectors
        monkeypatch.setattr(qdrant, "open_vectors", lambda settings, embedder, **_: open_vectors(settings, embedder))
        monkeypatch.setattr(qdrant, "store", lambda _: self.views)
        monkeypatch.setattr(message_feeds, "open_log", lambda _: contextlib.nullcontext(self.log))
        monkeypatch.setattr(message_feed, "_CHECK_SECONDS", 0.2)
        monkeypatch.setattr(message_feed, "_RETRY_SECONDS", 0.1)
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
                yield condition
            finally:
                self.worker_model.gate.set()
                working.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await working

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

    @property
    def backlog(self):
        return self.watch.metrics.registry.get_sample_value("mnemolog_messages_unembedded")

    async def wait_for_points(self, count):
        """Wait until the collection has the given number of vectors, and the worker has no backlog."""

        async def look():
            with contextlib.suppress(CollectionMissing):
                return await self.count_points(), self.backlog

        await until_async(look, 0.05, accept=lambda found: found == (count, 0))

    async def has_points(self, count):
        return await self.count_points() == count


async def find_by_meaning(search, query):
    answers = []

    async def is_whole():
        answers.append(await search.find_messages(ANN, MessageQuestion(query)))
        return not answers[-1].waiting

    await until_async(is_whole)
    return [hit.message for hit in answers[-1].hits]


async def list_messages(site):
    records = await read_facts(site.log, 0)
    return [record.headers["ce_subject"].removeprefix("message/") for record in records]


def run_story(kind, monkeypatch, story, **settings):
    """Run an async test on a new deployment, with any kind of Qdrant supported by `qdrants.open_client`."""

    async def run():
        client = qdrants.open_client(kind)
        close, site = client.close, Site(client, monkeypatch, **settings)
        await site.sequencer.start()
        try:
            await story(site)
        finally:
            await client.delete_collection(site.collection)
            await close()

    asyncio.run(run())
