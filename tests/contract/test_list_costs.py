"""A list across users makes Redis send about as much as the same rows user by user, however many partitions exist."""

import pytest
import redis

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values import condition_parser
from mnemolog.service.paging import iterate_rows
from tests.support.event_queries import open_services, read_all
from tests.support.pipeline import Pipeline
from tests.support.redis_servers import RedisServer
from tests.support.redis_stores import PassingRedisStore
from tests.support.sample_commands import add_event, add_memory
from tests.support.store_story import story

pytestmark = pytest.mark.contract
USERS = [f"user-{number}" for number in range(40)]


@pytest.fixture(scope="module")
def pipeline():
    filled = Pipeline(32)
    for user in USERS * 8:
        filled.say(add_event(user=user, count=3), add_memory("x" * 1_000, invoker=user, metadata={"topic": "tea"}))
    return filled


@pytest.fixture(scope="module")
def server():
    """Return a Redis of its own, so that no other test's bytes are counted."""
    started = RedisServer()
    yield started
    started.remove()


@pytest.fixture
def store(server):
    return PassingRedisStore(server.url)


@story
async def test_partitions_do_not_multiply_the_bytes_that_redis_sends(server, store, pipeline):
    services = await open_services(store, pipeline)

    async def list_events(user):
        return await read_all(services, "events.page", user=user, limit=1_000)

    async def list_memories(user, where=None):
        wanted = Filter(agent="bot", invoker=user, where=where)
        return [row async for row in iterate_rows(services.ports.queries.memories, "acme", wanted)]

    async def filter_memories(user):
        return await list_memories(user, condition_parser.parse({"topic": "tea"}))

    async def count_bytes(read, users, expected):
        with redis.Redis.from_url(server.url) as client:
            before = client.info("stats")["total_net_output_bytes"]
            assert sum([len(await read(user)) for user in users]) == expected
            return client.info("stats")["total_net_output_bytes"] - before

    for read, rows, most in ((list_events, 960, 2), (list_memories, 320, 2), (filter_memories, 320, 3)):
        ratio = await count_bytes(read, [None], rows) / await count_bytes(read, USERS, rows)
        assert ratio < most, read.__name__
