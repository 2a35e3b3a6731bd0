"""Queries return the right rows and read about as many rows as they return."""

import asyncio
import random

import pytest

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import slot_of
from mnemolog.projections.people import StorePeople
from mnemolog.projections.queries import StoreQueries
from tests.support import sample_commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


class CountingStore:
    """A store that counts returned rows and fails for the partitions in `lost`."""

    def __init__(self, line):
        line.project()
        self._store, self.read, self.asked, self.lost = line.store, 0, [], set()

    def __getattr__(self, name):
        return getattr(self._store, name)

    async def page(self, partition, index, **options):
        self.asked.append(partition)
        if partition in self.lost:
            raise Unavailable
        page = await self._store.page(partition, index, **options)
        self.read += await self._store.count(partition, index) if options.get("matches") else len(page)
        return page


@pytest.mark.parametrize("partitions", [1, 4])
def test_listing_during_an_erasure_reads_a_bounded_number_of_rows(partitions):
    line = Pipeline(partitions)
    line.say(
        sample_commands.add_messages("kept", agent="other"),
        sample_commands.add_messages(*["of bob"] * 200, invoker="bob"),
    )
    line.now += 1_000
    line.say(
        *(sample_commands.add_messages("hidden", "hidden", group=f"g{n}") for n in range(50)),
        sample_commands.erase_owner(),
    )
    line.say(sample_commands.add_messages("new", group="g0"))
    store = CountingStore(line)
    queries, ann = StoreQueries(store, partitions), Filter(invoker="ann")
    assert [row["content"] for row in asyncio.run(queries.messages("acme", ann, 0, 10))] == ["kept", "new"]
    assert asyncio.run(queries.count_messages("acme", Filter())) == 202
    talks = asyncio.run(queries.list_conversations("acme", ann, 3))
    assert [(talk.first["content"], talk.messages) for talk in talks] == [("new", 1), ("kept", 1)]
    assert store.read < 70
    store.read = 0
    assert [row["content"] for row in asyncio.run(queries.messages("acme", Filter(), 0, 2))] == ["kept", "of bob"]
    assert store.read < 120, "the hidden rows at most, never all of the others"


def test_a_tenant_listing_skips_rows_pending_erasure_without_reading_them():
    line = Pipeline(1)
    for n in range(60):
        line.now += 1_000
        line.say(
            sample_commands.add_messages(*["hidden"] * 5),
            *[sample_commands.add_messages("of bob", invoker="bob")] * (n == 30),
        )
    line.say(sample_commands.erase_owner(), sample_commands.add_messages("new"))
    store = CountingStore(line)
    rows = asyncio.run(StoreQueries(store, 1).messages("acme", Filter(), 0, 2))
    assert [row["content"] for row in rows] == ["of bob", "new"]
    assert store.read < 30


def test_a_memory_is_found_by_key_without_an_agent_or_user_filter():
    line = Pipeline(2)
    line.say(*(sample_commands.put_memory("common", invoker=f"u{n}") for n in range(90)))
    line.say(*(sample_commands.put_memory(f"k{n}", agent=agent) for n in range(20) for agent in "ab"))
    store = CountingStore(line)
    queries = StoreQueries(store, 2)
    for wanted, agents in (
        (Filter(key="k1"), "ab"),
        (Filter(None, "ann", key="k1"), "ab"),
        (Filter("b", key="k1"), "b"),
    ):
        assert [row["agent"] for row in asyncio.run(queries.memories("acme", wanted, 0, 9))] == list(agents)
    assert store.read == 5
    assert asyncio.run(queries.count_memories("acme", Filter(key="common"))) == 90


def test_people_are_paged_by_name_and_prefix_without_reading_rows():
    dice, line = random.Random(1), Pipeline(4)
    users = sorted({"a" + "".join(dice.choices('. !"\\é]', k=dice.randrange(3))) for _ in range(40)} | {"b"})
    for user in users:
        line.say(dice.choice([sample_commands.add_memory(invoker=user), sample_commands.create_space(user)]))
    store = CountingStore(line)
    for prefix in ("", "a", "a.", 'a"', "c"):
        found = [""]
        while page := asyncio.run(StorePeople(store, 4).people("acme", found[-1], 3, prefix)):
            found += [person.user for person in page]
        assert found[1:] == [user for user in users if user.startswith(prefix)]
    assert store.read == 0


def test_a_credential_lookup_needs_only_its_own_partition():
    line, token, home = Pipeline(64), sample_commands.create_token(), slot_of("acme") % 64
    line.say(token, sample_commands.create_client("sb"))
    store = CountingStore(line)
    queries, sha256 = StoreQueries(store, 64), token.target.token_sha256
    store.lost = set(range(64)) - {home}
    assert asyncio.run(queries.token(sha256))
    store.asked.clear()
    assert asyncio.run(queries.token(sha256))
    assert asyncio.run(queries.client("acme", "sb"))
    assert store.asked == [home, home]
    with pytest.raises(Unavailable):
        asyncio.run(queries.token("may be in a lost partition"))
    assert asyncio.run(queries.find_client("sb", lambda row: row["tenant"] == "acme"))
    with pytest.raises(Unavailable):
        asyncio.run(queries.find_client("sb", lambda row: row["tenant"] == "with the same id in a lost partition"))
    line.say(sample_commands.revoke_token())
    line.project()
    store.lost.clear()
    assert asyncio.run(queries.token(sha256)) is None
