"""nginx's default limit of 1 MiB on request bodies stalls nothing, in front of a gateway or of Qdrant."""

import asyncio
import random
import threading
import uuid
from itertools import pairwise
from unittest.mock import patch

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.client import TooLarge, publishing
from mnemolog.domain.ports.storage import Point, Scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.producers import over_http
from mnemolog.projections.qdrant_index.client import connect, delete
from mnemolog.projections.qdrant_index.index import QdrantVectors
from tests.support import qdrants
from tests.support.nginx import proxy_with_defaults
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.system
MIB = 1 << 20


@pytest.fixture
def url(tmp_path):
    with serve_folder(tmp_path / "data") as url:
        yield url


@pytest.fixture
def proxy(url):
    with proxy_with_defaults(url) as proxy:
        yield proxy


def publish_events(proxy, count):
    """Publish a backlog of events, and return the size of each request.

    The events' sizes vary, so that some batches end just below the publisher's own limit.
    """
    lengths = random.Random(1)
    bodies = ({"text": "x" * lengths.randint(1_500, 2_500)} for _ in range(count))
    post, is_queued, sizes = publishing._ClientConnection.post, threading.Event(), []

    def post_once_queued(connection, body, *arguments, **options):
        is_queued.wait(90)  # Otherwise, the size of a batch would depend on how fast this machine queues events.
        sizes.append(len(body))
        return post(connection, body, *arguments, **options)

    with (
        patch.object(publishing._ClientConnection, "post", post_once_queued),
        Memory(proxy.url) as memory,
        memory.publisher() as publisher,
    ):
        receipts = [publisher.publish(SessionEvent(user="kim", session="run", type="step", body=one)) for one in bodies]
        is_queued.set()
        outcomes = publisher.outcomes(receipts, 240)
    assert all(isinstance(outcome.result, Accepted) for outcome in outcomes)
    return sizes


def test_a_publishers_batches_pass(proxy, monkeypatch):
    monkeypatch.setattr(over_http, "USUAL_DELAY", 0)  # Batches are largest when each event is sent with its time.
    assert 0.99 * MIB < max(publish_events(proxy, 5_000)) <= MIB


def test_a_publishers_requests_for_late_outcomes_pass(proxy, monkeypatch):
    answered, seen = over_http._SentCommand.answered, set()

    def drop_first_outcome(sent, answer):
        answered(sent, answer if sent in seen else {name: answer[name] for name in answer.keys() - {"outcome"}})
        seen.add(sent)

    monkeypatch.setattr(over_http._SentCommand, "answered", drop_first_outcome)
    publish_events(proxy, 600)
    assert 413 not in proxy.list_statuses()


def test_a_publisher_halves_its_batches_for_a_proxy_with_a_lower_limit(url):
    with proxy_with_defaults(url, "client_max_body_size 200k;") as proxy:
        sizes = publish_events(proxy, 1_000)
    refused_and_next = [(size, following) for size, following in pairwise(sizes) if size > 200 << 10]
    assert refused_and_next
    assert all(0.4 < following / size < 0.6 for size, following in refused_and_next)


def test_memories_that_add_up_to_the_limit_pass(proxy):
    overhead = len('{"text": "x", "user": "kim", "agent": "assistant", "metadata": {"pad": ""}}')
    memories = [{"text": "x", "metadata": {"pad": "x" * (MIB // 16 - overhead)}}] * 16
    with Memory(proxy.url) as memory:
        assert len(memory.add_many(memories, user="kim")) == 16


def test_a_users_export_can_be_imported(url, proxy):
    """Lists of small numbers grow most when the client adds a space after each comma."""
    with Memory(url) as direct, Memory(proxy.url) as proxied:
        direct.session("run", user="kim").add_many([{"type": "step", "body": {"flags": [0] * 10_000}}] * 70)
        assert proxied.import_person(direct.export(user="kim"), user="lea").events == 70


def test_an_atomic_batch_above_the_limit_is_refused_with_the_cause(proxy):
    with Memory(proxy.url) as memory:
        with pytest.raises(TooLarge, match=r"proxy.*413"):
            memory.session("run", user="kim").add_many([{"type": "step", "body": {"text": "x" * 300_000}}] * 10)
        assert not memory.sessions(user="kim")
    assert proxy.list_statuses().count(413) == 1


@pytest.fixture(scope="module")
def qdrant():
    server = qdrants.killable()
    yield server
    server.remove()


def make_points(count, dimension, **fields):
    numbers = random.Random(1)
    scope = Scope("acme", "assistant", "ann")
    vectors = ([numbers.uniform(-0.01, 0.01) for _ in range(dimension)] for _ in range(count))
    return [Point(str(uuid.UUID(int=numbers.getrandbits(128))), 0, scope, vector, **fields) for vector in vectors]


@pytest.mark.parametrize(("dimension", "count"), [(384, 700), (3_072, 90)])
def test_vectors_are_written_and_erased_through_a_proxy(qdrant, dimension, count):
    points = make_points(count, dimension)
    ids = [point.id for point in points]
    messages = make_points(count // 2, dimension, kind="message", tokens=bytes(64 * dimension // 8))
    many_ids = [*(str(uuid.UUID(int=number)) for number in range(1, 30_000)), *ids]

    async def index(url):
        client, collection = connect(url, seconds=120), qdrants.collection("model@1", dimension)
        vectors = QdrantVectors(client, collection)
        try:
            await vectors.reserve(ids)
            await vectors.fill_reserved(messages)
            assert await vectors.count() == len(messages)
            await delete(client, collection, ids)

            await vectors.apply(0, points, (), 1)
            assert await vectors.find_stored(many_ids) == ids
            await vectors.apply(0, (), ids, 2)
            assert (await vectors.count(), await vectors.checkpoint(0)) == (0, 2)
        finally:
            await vectors.close()

    with proxy_with_defaults(qdrant.url) as proxy:
        asyncio.run(index(proxy.url))
        assert proxy.list_statuses().count(413) == 1  # Requests are large until the first refusal, and then stay small.


def test_a_lower_limit_in_front_of_qdrant_is_named_in_the_error(qdrant):
    async def index(url):
        vectors = QdrantVectors(connect(url), qdrants.collection("model@1", 384))
        try:
            await vectors.apply(0, make_points(50, 384), (), 1)
        finally:
            await vectors.close()

    with (
        proxy_with_defaults(qdrant.url, "client_max_body_size 100k;") as proxy,
        pytest.raises(Unavailable, match=r"proxy.*1 MiB"),
    ):
        asyncio.run(index(proxy.url))
