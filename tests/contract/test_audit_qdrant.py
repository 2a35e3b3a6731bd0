"""Auditing vectors on a Qdrant server finds every changed point and raises no false alarms."""

from __future__ import annotations

import asyncio
import os
import random
import uuid
from collections.abc import Iterator

import pytest
from qdrant_client import AsyncQdrantClient, models

from mnemolog.audit.log_reader import Differences, pages
from mnemolog.audit.verification.embeddings import EmbeddingCheck
from mnemolog.audit.verification.stores import FoldedViews
from mnemolog.audit.verification.vectors import Memories, compare_vectors, memories
from mnemolog.domain.ports.audit import StoredPoint
from mnemolog.domain.ports.storage import Point, Scope
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.messages.indexed_vectors import IndexedVectors
from mnemolog.projections.projector import Projector, project
from mnemolog.projections.qdrant_index.client import Collection, drop_others, prepare
from mnemolog.projections.qdrant_index.dump import QdrantDump
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors.indexer import Indexer
from mnemolog.projections.vectors.message_indexer import EmbeddingRequest, MessageIndexer
from mnemolog.projections.vectors.points import OWNER, TENANT, VERSION
from tests.support import qdrants
from tests.support.doubles.store import MemoryStore
from tests.support.histories import Told

pytestmark = pytest.mark.contract

CHANGES = int(os.environ.get("MNEMOLOG_TEST_TAMPERINGS", "60"))
EMBEDDER = HashingEmbedder()


@pytest.fixture(params=["local", "front", "server"])
def shared(request: pytest.FixtureRequest) -> Iterator[qdrants.OwnLoop]:
    """Yield a client for a collection that does not exist yet."""
    made = qdrants.vectors(request.param, EMBEDDER.model, EMBEDDER.dimension)
    yield made
    asyncio.run(made.close())


class Remembered:
    """A collection filled by random commands, and its expected contents."""

    def __init__(self, shared: qdrants.OwnLoop) -> None:
        self.told, store = Told(41, 1), MemoryStore()
        self._messages = MessageIndexer(store, IndexedVectors(shared.inner), EMBEDDER)
        self._projector = Projector(self.told.log, store)
        self._indexer = Indexer(self.told.log, store, shared.inner, EMBEDDER)

    async def more(self, rounds: int) -> dict[int, Memories]:
        """Run more rounds of commands, and return the expected contents."""
        await self.told.more(rounds)
        while await self._projector.step():
            pass
        while await self._indexer.step():
            pass
        folded = FoldedViews(project)
        async for page in pages(self.told.log, 0):
            folded.take_records(page)
        return {0: memories(folded)}

    async def embed_messages(self, wanted: dict[int, Memories]) -> None:
        """Embed these messages, as a search of their owners would."""
        for identifier, scope in wanted[0].messages.items():
            await self._messages.request(EmbeddingRequest(0, scope.tenant, identifier, 1), {})
            await self._messages.wait(scope, 60)


async def put(client: AsyncQdrantClient, name: str, point: StoredPoint) -> None:
    """Write a point directly to the collection."""
    said = {TENANT: point.tenant, OWNER: point.owner, VERSION: point.version}
    struct = models.PointStruct(id=point.id, vector=list(point.vector), payload=said)
    await client.upsert(name, [struct], wait=True)


async def unnoticed(shared: qdrants.OwnLoop) -> list[str]:
    """Make and revert one change at a time, and return the changes that the audit missed."""
    remembered, dump, name = Remembered(shared), QdrantDump(shared.client, shared.where.app), shared.where.name
    wanted = await remembered.more(1_000)

    async def differences() -> int:
        found = Differences()
        await compare_vectors(remembered.told.log, dump, wanted, found, EmbeddingCheck(EMBEDDER.embed))
        return found.count

    points, missed = [point async for point in dump.points()], []
    assert len(points) > 3
    assert await differences() == 0
    for number in range(CHANGES):
        dice = random.Random(number)
        before = dice.choice(points)
        how = dice.choice(["drop", "version", "owner", "tenant", "vector", "more"])
        after = {
            "version": before._replace(version=before.version + 1),
            "owner": before._replace(owner="0" * 64),
            "tenant": before._replace(tenant="other"),
            "vector": before._replace(vector=list(before.vector)[::-1]),
            "more": before._replace(id=str(uuid.UUID(int=dice.getrandbits(128), version=4))),
        }.get(how)
        if after is None:
            await shared.client.delete(name, [before.id], wait=True)
        else:
            await put(shared.client, name, after)
        if not await differences():
            missed.append(f"{how} {before.id}")
        if how == "more" and after is not None:
            await shared.client.delete(name, [after.id], wait=True)
        else:
            await put(shared.client, name, before)
    assert await differences() == 0, "each change was taken back"
    return missed


def test_the_audit_finds_every_changed_vector(shared: qdrants.OwnLoop) -> None:
    """Covers missing or extra points, and a wrong version, owner, tenant or text."""
    assert shared.run(unnoticed(shared)) == []


def test_guarantee_7_collections_left_by_migrations_are_inspected_and_can_be_dropped(shared: qdrants.OwnLoop) -> None:
    """Workers do not apply erasures to abandoned collections. Other deployments' collections must not be dropped."""

    async def left() -> None:
        app, point = shared.where.app, Point(str(uuid.UUID(int=1)), 0, Scope("acme", "bot", "ann"), [1.0, 0.0])
        await shared.inner.apply(0, [], [], 1)
        others = [Collection(app, "other@1", 2), Collection(f"{app}-2", "other@1", 2)]
        for other in others:
            await prepare(shared.client, other)
            await QdrantVectors(shared.client, other).apply(0, [point], [], 1)
        dump = QdrantDump(shared.client, app, beside=True)
        assert [found.id async for found in dump.points()] == [point.id]
        assert await drop_others(shared.client, shared.where) == [others[0].name]
        assert [found.id async for found in dump.points()] == []
        assert await shared.client.collection_exists(shared.where.name)
        await shared.client.delete_collection(others[1].name)

    shared.run(left())


def test_concurrent_changes_are_not_reported_as_differences(shared: qdrants.OwnLoop) -> None:
    """The memories change after the audit replays the log, but before it reads the index."""

    async def differences() -> list[str]:
        remembered, found = Remembered(shared), Differences()
        wanted = await remembered.more(500)
        assert await remembered.more(500) != wanted
        dump = QdrantDump(shared.client, shared.where.app)
        await compare_vectors(remembered.told.log, dump, wanted, found, EmbeddingCheck(EMBEDDER.embed))
        return found.said

    assert shared.run(differences()) == []


def test_guarantee_7_message_points_are_erased_with_their_messages_and_audited(shared) -> None:
    """The audit ignores points added after it read the log, but reports a wrong owner or a leftover point."""

    async def story() -> None:
        remembered, dump = Remembered(shared), QdrantDump(shared.client, shared.where.app)

        async def audit(wanted) -> list[str]:
            found = Differences()
            await compare_vectors(remembered.told.log, dump, wanted, found)
            return found.said

        before = await remembered.more(400)
        await remembered.embed_messages(before)
        points = {point.id: point async for point in dump.points() if point.id in before[0].messages}
        after = await remembered.more(600)
        await remembered.embed_messages(after)
        assert await audit(before) == await audit(after) == []
        stored = {point.id: point async for point in dump.points()}
        erased = points.keys() - after[0].messages.keys()
        assert erased
        assert not erased & stored.keys()

        kept = stored[min(after[0].messages.keys() & stored.keys())]
        await put(shared.client, shared.where.name, kept._replace(owner="0" * 64))
        await put(shared.client, shared.where.name, points[min(erased)])
        assert set(await audit(after)) == {
            f"vector {kept.id} has a different owner than its message",
            f"vector {min(erased)} exists, but according to the log there is no such memory or message",
        }

    shared.run(story())
