"""Tests for an index shared by several processes, such as late writers and a lost collection.

Each test runs on qdrant-client's local mode, its HTTP front, and a server if configured. Two adapters represent two
processes.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import replace
from typing import Any

import pytest
from qdrant_client import models

from deploy.stack.kafka import free_port
from mnemolog.domain.ports.storage import Scope, Vectors
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_index.client import Collection, CollectionMissing, connect, models_in
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.qdrant_index.recall import measure_recalls
from mnemolog.projections.vectors.points import ModelMismatchError
from tests.support import qdrants
from tests.support.points import DIMENSION, MODEL, SCOPE, identifier, point, vector
from tests.support.system.sequencers import story
from tests.support.web import served

pytestmark = pytest.mark.contract


@pytest.fixture(params=["local", "front", "server"])
def shared(request: pytest.FixtureRequest) -> Iterator[qdrants.OwnLoop]:
    """Yield a client for a collection that does not exist yet."""
    made = qdrants.vectors(request.param, MODEL, DIMENSION)
    yield made
    asyncio.run(made.close())


def told(test: Callable[[qdrants.OwnLoop], Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run an async test on the client's event loop."""

    def run(shared: qdrants.OwnLoop) -> None:
        shared.run(test(shared))

    run.__name__, run.__doc__ = test.__name__, test.__doc__
    return run


def another(shared: qdrants.OwnLoop, **more: Any) -> QdrantVectors:
    """Return a second adapter, to simulate another process."""
    return QdrantVectors(shared.client, shared.where, **more)


async def found(vectors: Vectors, scope: Scope = SCOPE) -> dict[str, int]:
    """Return the ids and versions in a scope."""
    return {hit.id: hit.version for hit in await vectors.search(scope, vector(0), 1_000)}


@told
async def test_stale_workers_upsert_does_not_restore_a_removed_point(shared: qdrants.OwnLoop) -> None:
    """The removal marker is stored in the collection, so it blocks late writes from any process."""
    zombie, heir = another(shared), another(shared)
    await zombie.apply(0, [point(1)], [], 5)
    await heir.checkpoint(0)
    await heir.apply(0, [], [identifier(1), identifier(2)], 9)
    await zombie.apply(0, [point(1, version=7), point(2), point(3)], [], 6)
    assert await found(heir) == {identifier(3): 0}
    assert await heir.count() == 1


@told
async def test_stale_workers_upsert_does_not_replace_a_newer_version(shared: qdrants.OwnLoop) -> None:
    """Each write is conditional on the version, which the server checks."""
    zombie, heir = another(shared), another(shared)
    await heir.apply(0, [point(1, version=4, seed=4), point(2, version=1)], [], 5)
    await zombie.apply(0, [point(1, version=3, seed=3), point(2, version=2)], [], 4)
    assert await found(heir) == {identifier(1): 4, identifier(2): 2}
    (hit,) = await heir.search(SCOPE, vector(4), 1)
    assert hit.similarity == pytest.approx(1.0, abs=1e-5)


@told
async def test_checkpoint_is_updated_with_compare_and_set(shared: qdrants.OwnLoop) -> None:
    """A stale worker can neither advance nor rewind the checkpoint."""
    zombie, heir = another(shared), another(shared)
    await zombie.apply(0, [], [], 5)
    await heir.checkpoint(0)
    await heir.apply(0, [], [], 9)
    for late in (7, 11):
        await zombie.apply(0, [], [], late)
        assert await heir.checkpoint(0) == 9
    assert await zombie.checkpoint(0) == 9
    await zombie.apply(0, [], [], 11)
    assert await heir.checkpoint(0) == 11


@told
async def test_lost_collection_is_detected_despite_an_in_flight_batch(shared: qdrants.OwnLoop) -> None:
    """Another worker recreates the collection. The batch's checkpoint is not written, so its partition is refilled."""
    one, other = another(shared), another(shared)
    await one.apply(0, [point(1)], [], 5)
    await other.apply(1, [point(2)], [], 5)
    await shared.client.delete_collection(shared.where.name)
    assert await other.checkpoint(1) is None
    await other.apply(1, [point(2)], [], 5)
    await one.apply(0, [point(3)], [], 8)
    assert await one.checkpoint(0) is None
    assert await other.checkpoint(1) == 5


@told
async def test_a_lost_collection_is_recreated_with_its_alias(shared: qdrants.OwnLoop) -> None:
    made = another(shared)
    await made.apply(0, [point(1)], [], 5)
    await shared.client.delete_collection(shared.where.name)
    assert await found(made) == {}
    assert await made.count() == 0
    with pytest.raises(CollectionMissing, match="a vectors worker creates and fills it"):
        await made.apply(0, [point(2)], [], 8)
    assert await made.checkpoint(0) is None
    await made.apply(0, [point(1), point(2)], [], 8)
    assert len(await found(made)) == 2
    aliases = {a.alias_name: a.collection_name for a in (await shared.client.get_aliases()).aliases}
    assert aliases[shared.where.alias] == shared.where.name


@told
async def test_a_restored_collection_reports_its_older_checkpoint(shared: qdrants.OwnLoop) -> None:
    """A batch that was in flight during the restore must not advance the checkpoint."""
    made = another(shared)
    await made.apply(0, [point(1)], [], 5)
    await made.apply(0, [point(2)], [], 9)
    restored = another(shared)
    await restored.checkpoint(0)
    await restored.apply(0, [], [], 5)
    await shared.client.delete(shared.where.name, [identifier(2)])
    await made.apply(0, [point(3)], [], 12)
    assert await made.checkpoint(0) == 5


@told
async def test_removal_markers_expire_after_an_hour(shared: qdrants.OwnLoop) -> None:
    now = 1_000_000.0
    made = another(shared, clock=lambda: now)
    await made.apply(0, [], [identifier(1)], 1)
    now += 3_500
    await made.apply(0, [], [identifier(2)], 2)
    assert (await shared.client.count(shared.where.name)).count == 3
    now += 700
    await made.apply(0, [point(3)], [], 3)
    left = [point(1), point(2)]
    await made.apply(0, left, [], 4)
    assert await found(made) == {identifier(1): 0, identifier(3): 0}


@told
async def test_a_second_model_in_one_deployment_is_refused(shared: qdrants.OwnLoop) -> None:
    """Vectors from different models must never be compared. The alias identifies the current model."""
    await another(shared).apply(0, [point(1)], [], 5)
    for model, dimension in (("other@1", DIMENSION), (MODEL, DIMENSION + 1)):
        where = Collection(shared.where.app, model, dimension)
        second = QdrantVectors(shared.client, where)
        assert await second.checkpoint(0) is None
        with pytest.raises(ModelMismatchError, match=model):
            await second.apply(0, [], [], 1)
        assert not await shared.client.collection_exists(where.name)


@told
async def test_the_model_in_use_is_known_before_one_is_loaded(shared: qdrants.OwnLoop) -> None:
    """A process without a pinned model revision can then load the revision that the index uses."""
    assert await models_in(shared.client, shared.where.app) == ()
    await another(shared).apply(0, [point(1)], [], 5)
    assert await models_in(shared.client, shared.where.app) == (MODEL,)


@told
async def test_a_model_is_recognised_regardless_of_its_path(shared: qdrants.OwnLoop) -> None:
    """A process that uses another path reuses the existing collection."""
    one, other, changed = (
        Collection(shared.where.app, model, DIMENSION)
        for model in ("/srv/models/e5@0123456789ab", "../e5@0123456789ab", "/srv/models/e5@ba9876543210")
    )
    await QdrantVectors(shared.client, one).apply(0, [point(1)], [], 5)
    moved = QdrantVectors(shared.client, other)
    assert await moved.checkpoint(0) == 5
    await moved.apply(0, [point(2)], [], 6)
    assert await found(moved) == {identifier(1): 0, identifier(2): 0}
    assert not await shared.client.collection_exists(other.name)
    assert await QdrantVectors(shared.client, changed).checkpoint(0) is None
    await shared.client.delete_collection(one.name)


@told
async def test_server_stores_no_owner_names_or_removed_vectors(shared: qdrants.OwnLoop) -> None:
    """A removed vector must be overwritten, not just marked as deleted."""
    made, scope = another(shared), Scope("acme", "agent-of-secrets", "invoker-of-secrets")
    await made.apply(0, [point(1, scope=scope), point(2, scope=scope)], [], 1)
    await made.apply(0, [], [identifier(1)], 2)
    records, _ = await shared.client.scroll(shared.where.name, limit=100, with_payload=True, with_vectors=True)
    stored = {str(record.id): record for record in records}
    assert "of-secrets" not in json.dumps([record.payload for record in records])
    assert stored[identifier(1)].vector == [0.0] * DIMENSION
    assert set(stored[identifier(1)].payload or {}) == {"gone"}
    assert set(stored[identifier(2)].payload or {}) == {"tenant", "owner", "version"}


def test_the_tenant_has_its_own_payload_index() -> None:
    """`is_tenant` keeps a tenant's points together. Local mode does not support it."""
    made = qdrants.vectors("server", MODEL, DIMENSION)
    try:
        made.run(made.inner.apply(0, [point(1)], [], 1))
        schema = made.run(made.client.get_collection(made.where.name)).payload_schema
        assert set(schema) == {"tenant", "owner", "request", "gone"}
        assert isinstance(schema["tenant"].params, models.KeywordIndexParams)
        assert schema["tenant"].params.is_tenant
    finally:
        asyncio.run(made.close())


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize("kind", ["front", "server"])
def test_vectors_on_disk_give_the_same_hits(kind: str, is_moved: bool) -> None:
    """Covers a new collection and one that is moved from memory to disk. The fake server only records the setting."""
    in_memory, made = (qdrants.vectors(kind, MODEL, DIMENSION) for _ in range(2))
    on_disk = QdrantVectors(made.client, replace(made.where, on_disk=True))
    points = [point(number) for number in range(300)]
    try:
        in_memory.run(in_memory.inner.apply(0, points, [], 2))
        made.run((made.inner if is_moved else on_disk).apply(0, points[:200], [], 1))
        made.run(on_disk.apply(0, points[200:], [], 2))
        assert made.run(made.client.get_collection(made.where.name)).config.params.vectors.on_disk
        for query in map(vector, range(0, 300, 30)):
            expected = [hit.id for hit in in_memory.run(in_memory.inner.search(SCOPE, query, 20))]
            assert len(expected) == 20
            assert [hit.id for hit in made.run(on_disk.search(SCOPE, query, 20))] == expected
    finally:
        asyncio.run(in_memory.close())
        asyncio.run(made.close())


@story
async def test_an_unreachable_server_raises_unavailable() -> None:
    away = QdrantVectors(connect(f"http://127.0.0.1:{free_port()}"), Collection("test", MODEL, DIMENSION))
    for request in (
        away.checkpoint(0),
        away.apply(0, [point(1)], [], 1),
        away.search(SCOPE, vector(1), 1),
        away.count(),
    ):
        with pytest.raises(Unavailable, match="is not responding"):
            await request
    await away.close()


@pytest.mark.parametrize(
    ("status", "says", "must"),
    [
        (200, {"title": "qdrant", "version": "1.16.3"}, "1.16.3 is too old"),
        (401, {"status": {"error": "no key"}}, "MNEMOLOG_QDRANT_KEY"),
        (500, {"status": {"error": "disk is full"}}, "disk is full"),
    ],
)
@pytest.mark.filterwarnings("ignore:Api key is used with an insecure connection")
def test_a_server_that_rejects_requests_raises_unavailable_with_the_reason(
    status: int, says: object, must: str
) -> None:
    """An old server would ignore write conditions, so the adapter never writes to it."""

    @story
    async def told() -> None:
        vectors = QdrantVectors(connect(url, "a key"), Collection("test", MODEL, DIMENSION))
        vectors._checkpoints._seen[0] = {}
        with pytest.raises(Unavailable, match=must):
            await vectors.apply(0, [point(1)], [], 1)
        await vectors.close()

    with served(lambda request: request.reply(json.dumps(says).encode(), status)) as url:
        told()


@told
async def test_large_scope_uses_approximate_search(shared: qdrants.OwnLoop) -> None:
    """Search is approximate above the size limit, and exact below it or on request."""
    asked: list[bool] = []
    query_points = shared.client.query_points

    async def noted(*arguments: Any, **options: Any) -> Any:
        asked.append(bool(options["search_params"].exact))
        return await query_points(*arguments, **options)

    shared.client.query_points = noted  # type: ignore[method-assign]  # to record the requests
    small = Scope("acme", "planner", "bob")
    await another(shared).apply(0, [point(n) for n in range(30)] + [point(40, scope=small)], [], 1)
    limited = another(shared, exact_up_to=20)
    hits = await limited.search(SCOPE, vector(3), 10)
    assert asked == [False]
    assert hits[0].id == identifier(3)
    assert [hit.similarity for hit in hits] == sorted((hit.similarity for hit in hits), reverse=True)
    await limited.search(small, vector(40), 10)
    await another(shared, exact_up_to=30).search(SCOPE, vector(3), 10)
    await another(shared, exact_up_to=math.inf).search(SCOPE, vector(3), 10)
    assert asked == [False, True, True, True]
    first, second = await measure_recalls(shared.client, shared.where, samples=20)
    assert (first.memories, second.memories) == (30, 1)
    assert min(first.near, first.between, second.near, second.between) > 0.5
