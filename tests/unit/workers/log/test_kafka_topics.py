"""Checking Kafka's topics, deleting their old records and following their newest ones."""

from contextlib import aclosing
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import KafkaError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS, FACTS, INBOX, OUTCOMES
from mnemolog.workers.log.kafka import topics as kafka_topics
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.expiry import delete_old, fetch_ranges
from mnemolog.workers.log.kafka.tail import tail_topic
from mnemolog.workers.log.kafka.topics import ExistingTopic, fetch_topics, inspect
from tests.support.doubles.kafka_offsets import trust_fake_consumers
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit

UNCLEAN = "unclean.leader.election.enable"
CLUSTER = Cluster("unused", partitions=2)
UNKNOWN, FORBIDDEN = UnknownTopicOrPartitionError.errno, TopicAuthorizationFailedError.errno


class Consumer:
    """A consumer of partitions that span offsets 10 to 30, and that fetches one offset of each at a time.

    `times` maps the (partition, offset) of each record to its time in ms. The other offsets are markers.
    """

    def __init__(self):
        self.times = {}
        self.start, self.stop = AsyncMock(), AsyncMock()
        # The first broker has not heard of the inbox's third partition.
        views = {count: Mock(partitions_for_topic={INBOX: set(range(count))}.get) for count in (2, 3)}
        self._client = AsyncMock(fetch_two_views=AsyncMock(return_value=views))
        self._positions = {}
        self._fetches = count()

    async def beginning_offsets(self, partitions):
        self.start.assert_awaited()
        return dict.fromkeys(partitions, 10)

    async def end_offsets(self, partitions):
        return dict.fromkeys(partitions, 30)

    async def offsets_for_times(self, times):
        return {tp: next((r for r in self._list(tp) if r.timestamp >= time), None) for tp, time in times.items()}

    def assign(self, partitions):
        self._positions = dict.fromkeys(partitions)

    def seek(self, tp, offset):
        assert tp in self._positions
        assert offset >= 10
        self._positions[tp] = offset

    async def position(self, tp):
        return self._positions[tp]

    async def getmany(self, **_):
        assert next(self._fetches) < 200, "the read never ends"
        fetched = {tp: [r for r in self._list(tp) if r.offset == offset] for tp, offset in self._positions.items()}
        self._positions = {tp: offset + 1 for tp, offset in self._positions.items()}
        return {tp: records for tp, records in fetched.items() if records}

    def _list(self, tp):
        return [SimpleNamespace(offset=o, timestamp=time) for (p, o), time in self.times.items() if p == tp.partition]


@pytest.fixture
def consumer(monkeypatch):
    consumer = Consumer()
    trust_fake_consumers(monkeypatch)
    monkeypatch.setattr(Cluster, "consumer", lambda _, **__: consumer)
    return consumer


@pytest.fixture
def admin(monkeypatch):
    """Replace the admin client, and let a second pass whenever the clock is read."""
    admin = AsyncMock()
    monkeypatch.setattr(Cluster, "admin", lambda _: admin)
    monkeypatch.setattr(kafka_topics, "_POLL_SECONDS", 0)
    kafka_topics._warn_once.cache_clear()
    monkeypatch.setattr(kafka_topics, "time", SimpleNamespace(monotonic=count().__next__))
    return admin


def describe(admin, name, *, partitions=2, code=0, settings_code=0, settings=()):
    """Let the cluster have one topic, whose records Kafka deletes."""
    topic = {"topic": name, "error_code": code, "partitions": [{"replicas": [1]}] * partitions}
    entries = [("cleanup.policy", "delete", False, 1), ("message.timestamp.type", "LogAppendTime", False, 1)]
    entries += [(setting, value, False, 1) for setting, value in dict(settings).items()]
    admin.describe_topics.return_value = [topic]
    admin.describe_configs.return_value = [SimpleNamespace(resources=[(settings_code, "", 2, name, entries)])]


@pytest.mark.parametrize(
    ("needed", "name", "description", "problem"),
    [
        (COMMANDS, OUTCOMES, {}, f"^Kafka at unused has no topic {COMMANDS},"),
        (COMMANDS, COMMANDS, {"partitions": 3}, "has 3 partitions, not 2"),
        (FACTS, FACTS, {}, "cleanup.policy is delete, but must be compact"),
        (FACTS, FACTS, {"settings": {UNCLEAN: "true"}}, f"--add-config cleanup.policy=compact,{UNCLEAN}=false$"),
        (COMMANDS, COMMANDS, {"settings": {UNCLEAN: "TRUE"}}, f"--add-config {UNCLEAN}=false$"),
        (COMMANDS, COMMANDS, {"settings": {"retention.bytes": str(1 << 40)}}, "--add-config retention.bytes=-1$"),
        (INBOX, INBOX, {"settings": {"retention.bytes": "0"}}, "--add-config retention.bytes=-1$"),
        (INBOX, INBOX, {"settings": {"retention.ms": "86399999"}}, "must be at least 86400000"),
        (COMMANDS, COMMANDS, {"settings": {"retention.ms": "0"}}, "must be at least 86400000"),
        (COMMANDS, COMMANDS, {"code": UNKNOWN}, "cannot list the topics"),
        (COMMANDS, COMMANDS, {"settings_code": UNKNOWN}, "cannot list the topics"),
    ],
)
@story
async def test_guarantee_9_a_missing_or_unsafe_topic_is_refused(admin, needed, name, description, problem):
    describe(admin, name, **description)
    with pytest.raises(Unavailable, match=problem):
        await inspect(CLUSTER, frozenset({needed}), wait=3)
    admin.close.assert_awaited_once()


@pytest.mark.parametrize(
    ("name", "description", "warns"),
    [(COMMANDS, {}, False), (INBOX, {"partitions": 3}, False), (FACTS, {"settings_code": FORBIDDEN}, True)],
)
@story
async def test_a_usable_topic_is_accepted_with_a_warning_if_its_settings_are_hidden(
    admin, caplog, name, description, warns
):
    describe(admin, name, **description)
    await inspect(CLUSTER, frozenset({name}))
    assert ("no permission to read its settings" in caplog.text) is warns


@pytest.mark.parametrize("retention", ["86400000", "-1", str(2**63 - 1)])
@story
async def test_a_hidden_setting_is_reported_once_and_a_long_retention_is_accepted(admin, caplog, retention):
    for name in (COMMANDS, INBOX, COMMANDS):
        describe(admin, name, settings={"retention.ms": retention, "retention.bytes": None})
        await inspect(CLUSTER, frozenset({name}))
    assert len(caplog.messages) == 2
    assert caplog.text.count(f"setting {UNCLEAN},") == caplog.text.count("setting retention.bytes,") == 1


@story
async def test_a_new_topic_is_awaited_until_every_broker_knows_it(admin):
    describe(admin, COMMANDS)
    admin.describe_topics.side_effect = [[], UnknownTopicOrPartitionError, admin.describe_topics.return_value]
    assert list(await fetch_topics(CLUSTER, [COMMANDS], wait=60)) == [COMMANDS]


@pytest.mark.parametrize(
    ("settings", "tiering"),
    [
        ({"remote.storage.enable": "false"}, ""),
        ({"remote.storage.enable": "true"}, "remote.storage.enable=true"),
        *(
            ({"redpanda.storage.mode": mode}, f"redpanda.storage.mode={mode}")
            for mode in ("tiered", "tiered_cloud", "cloud")
        ),
        ({"redpanda.storage.mode": "unset"}, ""),
        ({"redpanda.remote.write": "true"}, "redpanda.remote.write=true"),
        ({"redpanda.remote.write": "true", "redpanda.storage.mode": "local"}, ""),
    ],
)
def test_tiered_storage_is_recognised(settings, tiering):
    assert ExistingTopic(FACTS, 1, 1, settings).tiering == tiering


@pytest.mark.parametrize(
    ("topic", "until", "ends"),
    [(COMMANDS, None, [30, 30]), (INBOX, None, [30, 30, 30]), (COMMANDS, 5_000, [16, 30]), (COMMANDS, 4_999, [15, 30])],
)
@story
async def test_the_offsets_of_each_partition_end_after_the_given_time(consumer, topic, until, ends):
    consumer.times = {(0, 15): 5, (0, 16): 6}
    assert await fetch_ranges(CLUSTER, topic, until) == [range(10, end) for end in ends]
    consumer.stop.assert_awaited_once()


@pytest.mark.parametrize(
    ("handled", "deletions"),
    [({0: 30, 1: 20}, [{0: 16, 1: 20}]), ({1: 11}, [{1: 11}]), ({0: 10}, [])],
    ids=["old and handled", "a partition is not listed", "nothing is handled"],
)
@story
async def test_guarantee_9_only_old_records_that_were_handled_are_deleted(consumer, admin, handled, deletions):
    consumer.times = {(0, 16): 6}
    await delete_old(CLUSTER, COMMANDS, 5_000, handled)

    requests = [call.args[0] for call in admin.delete_records.await_args_list]
    assert [{tp.partition: bound.before_offset for tp, bound in request.items()} for request in requests] == deletions
    assert admin.start.await_count == admin.close.await_count == len(deletions)


@story
async def test_guarantee_7_a_failed_deletion_is_reported(consumer, admin):
    admin.delete_records.side_effect = KafkaError
    with pytest.raises(Unavailable, match="cannot be deleted"):
        await delete_old(CLUSTER, COMMANDS, 0, {0: 30})
    admin.close.assert_awaited_once()

    consumer.start.side_effect = KafkaError
    with pytest.raises(Unavailable, match="cannot get the offsets"):
        await delete_old(CLUSTER, COMMANDS, 0, {0: 30})


@pytest.mark.parametrize(
    ("last", "times"), [(1, [4]), (2, [3, 4]), (3, [2, 3, 4]), (9, [1, 2, 3, 4])], ids=["1", "2", "far back", "all"]
)
@story
async def test_a_tail_yields_the_newest_records_in_order_and_then_follows(consumer, last, times):
    consumer.times = {(0, 10): 1, (1, 15): 2, (0, 29): 3, (1, 28): 4, (0, 32): 5}
    async with aclosing(tail_topic(CLUSTER, OUTCOMES, last)) as pages:
        assert [record.timestamp for record in await anext(pages)] == times
        assert await anext(pages) is None
        assert [record.timestamp for record in await anext(pages)] == [5]
    consumer.stop.assert_awaited_once()


@story
async def test_a_tail_without_a_limit_yields_all_stored_records(consumer):
    consumer.times = {(0, 10): 1, (1, 15): 2, (0, 29): 3, (1, 28): 4}
    times = []
    async with aclosing(tail_topic(CLUSTER, OUTCOMES, None)) as pages:
        while (page := await anext(pages)) is not None:
            times += [record.timestamp for record in page]
    assert sorted(times) == [1, 2, 3, 4]


@story
async def test_a_tail_reads_no_further_back_than_it_needs(consumer):
    consumer.times = {(0, 29): 1}
    consumer.seek = Mock(wraps=consumer.seek)
    async with aclosing(tail_topic(CLUSTER, OUTCOMES, 1)) as pages:
        await anext(pages)
    assert {call.args[1] for call in consumer.seek.call_args_list} == {28}


@story
async def test_a_tail_that_cannot_read_raises_unavailable(consumer):
    consumer.start.side_effect = KafkaError
    with pytest.raises(Unavailable, match="cannot be read"):
        await anext(tail_topic(CLUSTER, OUTCOMES, 1))
    consumer.stop.assert_awaited_once()
