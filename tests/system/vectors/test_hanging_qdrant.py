"""While Qdrant hangs, a gateway falls back to keyword search and waits for the timeout only once."""

import asyncio
import os
import signal

import pytest

from mnemolog.cluster.qdrant import open_remote_search, open_vectors
from mnemolog.domain.ports.search import MessageQuestion, SearchQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.projections.vectors.indexer import Indexer
from mnemolog.recall.search import ScopedSearch
from mnemolog.settings.settings import Settings
from tests.support import qdrants
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, add_messages
from tests.support.waiting import until_async

pytestmark = pytest.mark.system
SCOPE = Scope("acme", "bot", "ann")


def test_searches_use_keywords_and_skip_qdrant_until_it_responds_again(request):
    qdrant = qdrants.QdrantFront()
    request.addfinalizer(qdrant.remove)
    settings, pipeline = Settings(model="hashing", qdrant=qdrant.url), Pipeline()
    pipeline.say(add_memory("Ann is allergic to peanuts."), add_messages("I bought peanuts for the party."))
    pipeline.project()

    async def run():
        async with open_remote_search(settings) as remote, asyncio.timeout(240):
            index = remote.loading
            await until_async(lambda: index.ready, 0.05)
            workers_index = open_vectors(settings, index)
            await Indexer(pipeline.log, pipeline.store, workers_index, index).step()
            await workers_index.close()
            search = ScopedSearch(
                pipeline.store, index, index, remote.wait_indexed, wait=settings.search_wait, indexing=remote.messages
            )

            def wait_for_meaning():
                question = SearchQuestion("peanuts")
                return until_async(lambda: search.find(SCOPE, question), 0.05, accept=lambda found: not found.waiting)

            await wait_for_meaning()
            os.kill(qdrant.pid, signal.SIGSTOP)
            sent = []

            async def note_request(_):
                sent.append(asyncio.current_task().get_name())

            index.require_index()._client.http.client._async_client.event_hooks["request"].append(note_request)
            for _ in range(3):
                sent.clear()
                memories, messages = await search.find_both(SCOPE, MessageQuestion("peanuts"))
                assert (len(memories.hits), memories.waiting, len(messages.hits)) == (1, 1, 1)
            assert set(sent) <= {"mnemolog-circuit-breaker"}
            os.kill(qdrant.pid, signal.SIGCONT)
            await wait_for_meaning()

    asyncio.run(run())
