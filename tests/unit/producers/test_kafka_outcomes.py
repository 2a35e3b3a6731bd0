"""A publisher finds its own outcomes efficiently among other publishers', even if the topic fails.

The fake consumer counts the records that it returns, and simulates failures that a real broker cannot.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import DEFAULT, Mock

import pytest
from kafka.errors import KafkaTimeoutError, LogTruncationError, OffsetOutOfRangeError, TopicAuthorizationFailedError

from mnemolog.domain.codec import encode_outcome
from mnemolog.domain.values.records import OutcomeRecord, Position
from mnemolog.producers import Accepted, NotAllowed, Outcome, Placed, Receipt, TopicMissing, Unavailable, kafka_outcomes
from mnemolog.producers.outcome_partition import _MAX_RANGES, OutcomePartition
from tests.support.publishing import make_receipt
from tests.support.waiting import until

pytestmark = pytest.mark.unit
PAGE = kafka_outcomes._PAGE_RECORDS
MANY = 20 * PAGE
HOUR_MS = 3_600_000


class FakeConsumer:
    """A consumer for a two-partition topic whose clock advances by a millisecond per record."""

    def __init__(self):
        self.records = ([], [])
        self.now_ms = HOUR_MS
        self.records_read = 0
        self.error_beyond_end = OffsetOutOfRangeError()
        self.active = set()
        self._offsets = {}
        self.assign = self.close = Mock()

    def append(self, record, partition=0):
        self.now_ms += 1
        records = self.records[partition]
        key = record.key.encode()
        records.append(SimpleNamespace(key=key, value=record.value, offset=len(records), timestamp=self.now_ms))

    def append_others(self, count, partition=0):
        for _ in range(count):
            self.append(OutcomeRecord("another publisher's", b"{}"), partition)

    def partitions_for_topic(self, _topic):
        return {0, 1}

    def beginning_offsets(self, partitions):
        return dict.fromkeys(partitions, 0)

    def end_offsets(self, partitions, _timeout_ms=None):
        return {partition: len(self.records[partition.partition]) for partition in partitions}

    def offsets_for_times(self, times, _timeout_ms):
        ((partition, time_ms),) = times.items()
        later = (record for record in self.records[partition.partition] if record.timestamp >= time_ms)
        return {partition: next(later, None)}

    def seek(self, partition, offset):
        self._offsets[partition] = offset

    def pause(self, *partitions):
        self.active -= set(partitions)

    def resume(self, *partitions):
        self.active |= set(partitions)

    def poll(self, timeout_ms, max_records):
        for partition in self.active:
            records, offset = self.records[partition.partition], self._offsets[partition]
            if offset > len(records):
                raise self.error_beyond_end
            if page := records[offset : offset + max_records]:
                self._offsets[partition] += len(page)
                self.records_read += len(page)
                return {partition: page}
        time.sleep(timeout_ms / 1_000)  # a real poll blocks when there are no records
        return {}


class Agent:
    """Simulates a publisher and its sequencer."""

    def __init__(self, topic):
        self._topic = topic
        self._sent = 0
        self.outcomes = kafka_outcomes.KafkaOutcomes("kafka:9092", "", {})
        assert self.outcomes.partitions_of("memory.commands") == 2

    def publish(self, *, partition=0, skew_ms=0, decided=True):
        """Publish a command and return its receipt. The command broker's clock is `skew_ms` ahead of the outcome's."""
        self._sent += 1
        self._topic.now_ms += 1
        placed = Placed(f"command-{self._sent}", "memory.commands", partition, self._sent, slot=partition)
        sent_ms = self._topic.now_ms + skew_ms
        answer = SimpleNamespace(is_done=True, placed=lambda: placed, settled=lambda _: True, timestamp_ms=sent_ms)
        receipt = Receipt(placed.command, answer)
        receipt.is_awaited = True
        self.outcomes.expected.add(receipt)
        if decided:
            outcome = Outcome(receipt.id, Accepted(()), Position(0, self._sent + 1), Position(0, self._sent))
            self._topic.append(encode_outcome(outcome), partition)
        return receipt

    def receive(self, *receipts):
        """Wait for the outcomes, and return the number of records read to find them."""
        before = self._topic.records_read
        self.outcomes.listen(receipts, time.monotonic() + 30)
        assert [receipt.outcome().command for receipt in receipts] == [receipt.id for receipt in receipts]
        return self._topic.records_read - before


@pytest.fixture
def topic(monkeypatch):
    consumer = FakeConsumer()
    monkeypatch.setattr(kafka_outcomes, "KafkaConsumer", Mock(return_value=consumer, DEFAULT_CONFIG={}))
    return consumer


def test_waiting_for_an_outcome_skips_other_publishers_earlier_records(topic):
    agent = Agent(topic)
    agent.receive(agent.publish())
    for partition in (0, 1):
        topic.append_others(MANY, partition)

    assert agent.receive(agent.publish()) == 1


def test_an_old_receipt_still_resolves_and_does_not_slow_down_a_new_one(topic):
    agent = Agent(topic)
    old = agent.publish()
    topic.append_others(MANY)

    assert agent.receive(agent.publish()) == 1
    assert agent.receive(old) == PAGE


def test_waiting_for_several_receipts_skips_the_records_between_them(topic):
    agent = Agent(topic)
    old = agent.publish()
    topic.append_others(MANY)

    assert agent.receive(agent.publish(), old) == PAGE + 1


def test_a_search_for_an_old_outcome_advances_even_after_many_separate_reads():
    """Only a limited number of ranges is remembered. Forgetting the search's own would repeat its first page."""
    partition = OutcomePartition(0, fetch_offset=lambda _: 0)
    for start in range(MANY, MANY + 2 * _MAX_RANGES, 2):
        partition.record_read(range(start, start + 1), HOUR_MS)

    old = make_receipt(0)
    for start in range(0, 3 * PAGE, PAGE):
        assert partition.choose_offset(old, 0) == start
        partition.record_read(range(start, start + PAGE), 0)


def test_an_unacknowledged_command_does_not_block_a_caller_past_its_deadline(topic):
    answer = Mock(settled=lambda _: False, placed=Mock(side_effect=AssertionError("waits for the broker")))
    receipt = Receipt("command", answer)

    Agent(topic).outcomes.listen([receipt], time.monotonic())
    assert receipt.outcome() is None


def test_a_backlog_is_read_once_with_a_single_lookup(topic):
    agent = Agent(topic)
    topic.offsets_for_times = Mock(wraps=topic.offsets_for_times)
    receipts = [agent.publish() for _ in range(3 * PAGE)]

    assert agent.receive(*receipts) == len(receipts)
    assert topic.offsets_for_times.call_count == 1


@pytest.mark.parametrize("skew_ms", [HOUR_MS, -HOUR_MS])
def test_an_outcome_is_found_although_the_brokers_clocks_differ(topic, skew_ms):
    agent = Agent(topic)
    topic.append_others(PAGE)
    receipt = agent.publish(skew_ms=skew_ms)
    topic.append_others(PAGE)

    agent.receive(receipt)


def test_a_stalled_partition_delays_no_other_caller_and_closing_ends_its_wait(topic):
    agent = Agent(topic)
    with ThreadPoolExecutor() as pool:
        stalled = pool.submit(agent.receive, agent.publish(decided=False))
        until(lambda: topic.active)
        agent.receive(agent.publish(partition=1))

        agent.outcomes.close()
        with pytest.raises(Unavailable, match="has been closed"):
            stalled.result()


@pytest.mark.parametrize("error", [OffsetOutOfRangeError(), LogTruncationError({})])
def test_an_outcome_is_found_after_the_topic_has_lost_its_records(topic, error):
    """The outcome's offset is lower than the end offset that the publisher saw at startup."""
    topic.append_others(PAGE)
    agent = Agent(topic)
    topic.records[0].clear()
    topic.error_beyond_end = error

    assert agent.receive(agent.publish()) == 1


def test_a_partition_without_a_leader_fails_neither_opening_nor_waiting(topic):
    at_opening, at_first_lookup = KafkaTimeoutError(), KafkaTimeoutError()
    topic.append_others(PAGE)
    topic.end_offsets = Mock(wraps=topic.end_offsets, side_effect=[at_opening, at_first_lookup, DEFAULT])
    agent = Agent(topic)

    assert agent.receive(agent.publish()) == 1


def test_losing_kafka_while_recovering_raises_unavailable_with_advice(topic):
    agent = Agent(topic)
    topic.poll = Mock(side_effect=OffsetOutOfRangeError)
    topic.beginning_offsets = Mock(side_effect=KafkaTimeoutError)

    with pytest.raises(Unavailable, match=r"cannot read outcomes from Kafka at kafka:9092: .*Call `outcomes` again"):
        agent.receive(agent.publish())


@pytest.mark.parametrize(
    ("counts", "inbox", "reason"),
    [([0], False, "does not exist"), ([0], True, "does not exist"), ([3], False, "not a mnemolog command topic")],
)
def test_a_missing_or_foreign_topic_is_refused(topic, counts, inbox, reason):
    topic.partitions_for_topic = Mock(side_effect=map(range, counts))
    outcomes = kafka_outcomes.KafkaOutcomes("kafka:9092", "", {})
    with pytest.raises(TopicMissing, match=reason):
        (outcomes.begin_for_inbox if inbox else outcomes.partitions_of)("events")


@pytest.mark.parametrize("call", ["partitions_for_topic", "end_offsets", "poll"])
def test_missing_read_access_is_reported_only_when_an_outcome_is_awaited(topic, call):
    results = [{0, 1}, set()] if call == "partitions_for_topic" else TopicAuthorizationFailedError
    setattr(topic, call, Mock(side_effect=results))
    agent = Agent(topic)
    agent.receive()
    with pytest.raises(NotAllowed, match="read ACL"):
        agent.receive(agent.publish())
