"""The log on Kafka reports failed, lost and foreign records, and closes the clients that it gives up on."""

import asyncio
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import KafkaError, MessageSizeTooLargeError, TopicAuthorizationFailedError

from mnemolog.domain.values.errors import Corrupt, Fenced, Malformed, Unavailable
from mnemolog.domain.values.records import START, CommandRecord, Transaction
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS
from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka import log as kafka
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.usage import kafka as kafka_usage
from tests.support.doubles.kafka_offsets import trust_fake_consumers
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit

COMMAND = CommandRecord("1", {}, b"{}")
EMPTY = Transaction(START, "c", control=True)


def answer_with(*offsets):
    """Return a lookup of offsets that gives these answers in turn."""
    answers = iter(offsets)
    return AsyncMock(side_effect=lambda partitions: dict.fromkeys(partitions, next(answers)))


def make_record(offset, key=b"acme/memory/a@1"):
    return SimpleNamespace(offset=offset, key=key, value=b"{}", headers=[])


def make_delivery(result=None):
    """Return a delivery that has an offset or an error. Without a result, it is still pending."""
    delivery = asyncio.get_running_loop().create_future()
    if isinstance(result, Exception):
        delivery.set_exception(result)
    elif result is not None:
        delivery.set_result(SimpleNamespace(offset=result))
    return delivery


@pytest.fixture
def broker(monkeypatch):
    """Replace every client. Readers return one of `records` at a time, and a commit ends the facts at offset 10."""
    broker = SimpleNamespace(consumer=AsyncMock(), producers=[], writers=[], records=[], known_ends=[], error=None)
    broker.send = AsyncMock()

    def make_producer(_):
        broker.producers.append(AsyncMock(send=broker.send))
        return broker.producers[-1]

    def make_writer(*_, **__):
        broker.writers.append(AsyncMock(commit=AsyncMock(return_value={FACTS: 10})))
        return broker.writers[-1]

    def make_reader(_cluster, _topic, _partition, admit, **_):
        async def read(start, _limit, known_end):
            broker.known_ends.append(known_end)
            if broker.error:
                raise Unavailable from broker.error
            return list(filter(admit, (record for record in broker.records if record.offset >= start)))[:1]

        return AsyncMock(read=read, pass_markers=lambda offset: offset + 1)

    broker.confirmed = trust_fake_consumers(monkeypatch)
    monkeypatch.setattr(Cluster, "consumer", lambda _: broker.consumer)
    monkeypatch.setattr(Cluster, "producer", make_producer)
    monkeypatch.setattr(kafka, "Writer", make_writer)
    monkeypatch.setattr(kafka, "PartitionReader", make_reader)
    monkeypatch.setattr(kafka, "inspect", AsyncMock())
    monkeypatch.setattr(kafka, "fetch_topics", AsyncMock(return_value={DEAD_LETTERS: Mock()}))
    monkeypatch.setattr(kafka, "_MARKER_POLL_SECONDS", 0)
    monkeypatch.setattr(kafka, "time", SimpleNamespace(monotonic=count(step=10).__next__))
    return broker


@pytest.fixture
def log(broker):
    del broker
    return KafkaLog(Cluster("unused", skipped=frozenset({(0, 2)})))


@pytest.mark.parametrize(
    ("call", "argument", "message"),
    [
        ("start", kafka.USED, "cannot read from Kafka at unused"),
        ("bounds", 0, f"cannot get the offsets of {COMMANDS} partition 0"),
        ("end", 0, f"cannot get the offsets of {FACTS} partition 0"),
        ("check_beginning", 0, f"cannot get the offsets of {FACTS} partition 0"),
    ],
)
@story
async def test_a_consumer_that_cannot_start_is_closed_and_reported(log, broker, call, argument, message):
    broker.consumer.start.side_effect = KafkaError
    with pytest.raises(Unavailable, match=message):
        await getattr(log, call)(argument)
    broker.consumer.stop.assert_awaited_once()


@pytest.mark.parametrize(
    ("error", "raised", "stops"), [(MessageSizeTooLargeError, Malformed, [0]), (KafkaError, Unavailable, [1, 0])]
)
@story
async def test_guarantee_9_a_failed_append_raises_and_only_a_broken_producer_is_replaced(
    log, broker, error, raised, stops
):
    broker.send.side_effect = [error, make_delivery(7), make_delivery(8)]
    with pytest.raises(raised):
        await log.append(0, [COMMAND])

    assert await log.append(0, [COMMAND, COMMAND]) == [7, 8]
    assert await log.append(0, []) == []
    assert [producer.stop.await_count for producer in broker.producers] == stops


@story
async def test_guarantee_9_an_append_fails_if_no_producer_starts(log, monkeypatch):
    monkeypatch.setattr(Cluster, "producer", lambda _: AsyncMock(start=AsyncMock(side_effect=KafkaError)))
    with pytest.raises(Unavailable, match="did not accept the commands"):
        await log.append(0, [COMMAND])


@pytest.mark.parametrize("step", ["start", "delivery"])
@pytest.mark.parametrize("writer", ["log", "usage"])
@story
async def test_a_write_that_kafka_never_answers_times_out(log, monkeypatch, writer, step):
    """A broker without a controller gives out no producer ids, and one without followers acknowledges nothing."""
    producer = AsyncMock(send=AsyncMock(return_value=make_delivery()))
    if step == "start":
        producer.start = asyncio.Event().wait
    monkeypatch.setattr(Cluster, "producer", lambda _: producer)
    monkeypatch.setattr(kafka, "_DELIVERY_SECONDS", 0.01)
    for module in (kafka_cluster, kafka_usage):
        monkeypatch.setattr(module, "ELECTION_SECONDS", 0.01)

    usage = kafka_usage.KafkaUsage(Cluster("unused"))
    with pytest.raises(Unavailable, match="a broker may be cut off"):
        await (log.append(0, [COMMAND]) if writer == "log" else usage.append_empty_records())
    producer.stop.assert_awaited_once()


@story
async def test_a_producer_that_fails_twice_is_closed_once(log, broker):
    broker.send.side_effect = [make_delivery(KafkaError())]
    with pytest.raises(Unavailable):
        await log.append(0, [COMMAND])
    await log.close()
    broker.producers[0].stop.assert_awaited_once()


@pytest.mark.parametrize(("result", "stops"), [(7, 0), (KafkaError(), 1), (None, 1)], ids=["sent", "failed", "stuck"])
@story
async def test_guarantee_7_a_cancelled_append_is_discarded_unless_it_is_delivered_soon(
    log, broker, monkeypatch, result, stops
):
    """A command that arrived much later could bring erased data back."""
    monkeypatch.setattr(kafka, "_ABANDONED_SECONDS", 0 if result is None else 600)
    broker.send.side_effect = [make_delivery(result), asyncio.CancelledError]
    with pytest.raises(asyncio.CancelledError):
        await log.append(0, [COMMAND, COMMAND])

    (discarding,) = log._discarding
    await asyncio.wait([discarding])
    assert broker.producers[0].stop.await_count == stops
    assert not log._discarding


@story
async def test_guarantee_5_reads_reach_the_end_that_bounds_has_returned(log, broker):
    broker.consumer.beginning_offsets, broker.consumer.end_offsets = answer_with(3), answer_with(9)
    assert await log.bounds(0) == (3, 9)
    await log.commands(0, 3, 1)
    assert broker.known_ends == [9]


@story
async def test_guarantee_5_the_end_waits_for_the_markers_of_a_commit(log, broker):
    broker.consumer.end_offsets = answer_with(4, 4, 4, 11)
    await log.take(0)
    assert await log.commit(0, EMPTY) == 10
    assert await log.end(0) == 11
    await log.facts(0, 0, 1)
    assert broker.known_ends == [11]


@story
async def test_guarantee_9_an_end_that_stays_too_low_is_reported_until_the_next_takeover(log, broker):
    broker.consumer.end_offsets = answer_with(*[4] * 10)
    await log.take(0)
    await log.commit(0, EMPTY)
    with pytest.raises(Unavailable, match="ends at offset 4, but had reached 10"):
        await log.end(0)

    await log.take(0)
    broker.writers[0].close.assert_awaited_once()
    assert await log.end(0) == 4


@story
async def test_a_peek_is_confirmed_only_if_it_is_lower_than_an_earlier_end(log, broker):
    broker.consumer.end_offsets = answer_with(5, 7, 3, 8, 3, 4)
    assert [await log.peek_end(0) for _ in range(4)] == [5, 7, 8, 4]
    assert broker.confirmed == [False, False, False, True, False, True]
    await log.facts(0, 0, 1)
    assert broker.known_ends == [4], "a real loss lowers the end that reads wait for"


@story
async def test_guarantee_5_a_late_answer_does_not_lower_the_end_that_reads_reach(log, broker):
    async def answer_late(partitions):
        broker.consumer.end_offsets = answer_with(9)
        await log.end(0)
        return dict.fromkeys(partitions, 5)

    broker.consumer.end_offsets = answer_late
    await log.end(0)
    await log.facts(0, 0, 1)
    assert broker.known_ends == [9]


@story
async def test_guarantee_1_a_released_partition_accepts_no_commit_and_waits_for_no_marker(log, broker):
    broker.consumer.end_offsets = answer_with(4, 4)
    await log.take(0)
    await log.commit(0, EMPTY)
    await log.release(0)
    with pytest.raises(Fenced):
        await log.commit(0, EMPTY)
    assert await log.end(0) == 4


@story
async def test_guarantee_9_deleted_facts_are_corruption_unless_the_operator_has_skipped_them(log, broker):
    broker.consumer.beginning_offsets = answer_with(0, 3, 4)
    await log.check_beginning(0)
    await log.check_beginning(0)
    with pytest.raises(Corrupt, match="deleted offsets 0 to 3"):
        await log.check_beginning(0)


@story
async def test_markers_are_passed_only_where_facts_were_read(log):
    await log.facts(0, 0, 1)
    assert [log.pass_markers(partition, 5) for partition in (0, 1)] == [6, 5]


@pytest.mark.parametrize(("limit", "listed"), [(2, [0, 1]), (9, [0, 1, 2])])
@story
async def test_guarantee_10_foreign_and_skipped_facts_are_left_out_and_listed(log, broker, monkeypatch, limit, listed):
    monkeypatch.setattr(kafka, "_REPORTED_STRAYS", limit)
    broker.records = [make_record(0, b"foreign"), make_record(1, None), make_record(2), make_record(3)]
    assert [fact.offset for fact in await log.facts(0, 0, 1)] == [3]
    assert log.list_strays(0) == listed


@pytest.mark.parametrize(
    ("exists", "end", "error", "keys"),
    [
        pytest.param(True, 9, None, {"a", "", "\ufffd"}, id="all pages"),
        pytest.param(True, 2, None, {"a"}, id="only up to the end"),
        pytest.param(False, 9, None, set(), id="no topic"),
        pytest.param(True, 9, TopicAuthorizationFailedError(), set(), id="no permission"),
    ],
)
@story
async def test_the_keys_of_dead_letters_are_found(log, broker, exists, end, error, keys):
    if not exists:
        kafka.fetch_topics.return_value = {}
    broker.consumer.beginning_offsets, broker.consumer.end_offsets = answer_with(1), answer_with(end)
    broker.records = [make_record(offset, key) for offset, key in enumerate([b"expired", b"a", None, b"\xff"])]
    broker.error = error
    assert await log.find_dead_letters(0) == keys


@story
async def test_a_failed_read_of_dead_letters_is_not_mistaken_for_none(log, broker):
    broker.consumer.beginning_offsets, broker.consumer.end_offsets = answer_with(0), answer_with(1)
    broker.error = KafkaError()
    with pytest.raises(Unavailable):
        await log.find_dead_letters(0)
