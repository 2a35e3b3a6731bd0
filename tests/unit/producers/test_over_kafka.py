"""The Kafka transport's limits, errors, headers and closing, with a fake in place of kafka-python's producer."""

import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from kafka import KafkaProducer, errors
from kafka.future import Future

from mnemolog import MemoryEvent
from mnemolog.domain.values.topics import COMMANDS, INBOX
from mnemolog.producers import Invalid, NotAllowed, TooLarge, Unavailable, over_kafka
from mnemolog.producers.forking import PerProcess
from mnemolog.producers.prepared_commands import prepare_event
from tests.support.publishing import FakeTransport

pytestmark = pytest.mark.unit
EVENT = MemoryEvent(user="ann", text="Likes tea.")
COMMAND = prepare_event(EVENT, None, "", "")
TRACE = f"00-{'1' * 32}-{'2' * 16}-01"
REAL_CLIENT = over_kafka._Client  # The fixture `clients` replaces it.


class Delivery(Future):
    """A record that the broker acknowledges as soon as someone waits for it."""

    def __init__(self, topic, headers, partition):
        super().__init__()
        self.topic, self.headers, self.partition = topic, dict(headers), partition

    def get(self, timeout=None):
        if timeout == 0 and not self.is_done:
            raise errors.KafkaTimeoutError
        if not self.is_done:
            self.success(SimpleNamespace(topic=self.topic, partition=self.partition, offset=7, timestamp=1))
        if self.failed():
            raise self.exception
        return self.value


class FakeProducer(KafkaProducer):
    """Records what it is given, and never connects."""

    def __init__(self, **settings):
        self.config = {"delivery_timeout_ms": 120_000, **settings}
        self.deliveries = []
        self.closings = []
        self.flushes = 0
        self.topics = {COMMANDS: {0, 1}, INBOX: {0}}
        self.network = Mock(_manager=Mock(_conns=[1]), throttle_delay=Mock(return_value=0))
        self._sender = Mock(_client=self.network)
        self._metadata = Mock(partitions_for_topic=self.topics.get)

    def send(self, topic, value, _key, headers, partition):
        self.last_value = value
        self.deliveries.append(Delivery(topic, headers, partition))
        return self.deliveries[-1]

    def partitions_for(self, topic):
        if topic not in self.topics:
            raise errors.TopicAuthorizationFailedError
        return self.topics[topic]

    def flush(self, _timeout=None):
        self.flushes += 1
        raise errors.KafkaTimeoutError

    def close(self, timeout=None, **_):
        self.closings.append(timeout)


@pytest.fixture
def clients(monkeypatch):
    """Return the clients that have been opened, oldest first."""
    clients = []

    class Client(over_kafka._Client, FakeProducer):
        def __init__(self, **settings):
            super().__init__(**settings)
            clients.append(self)

    monkeypatch.setattr(over_kafka, "_Client", Client)
    return clients


@pytest.fixture
def outcomes(monkeypatch):
    outcomes = Mock(partitions_of=Mock(return_value=2))
    monkeypatch.setattr(over_kafka, "KafkaOutcomes", lambda *_: outcomes)
    return outcomes


@pytest.fixture(autouse=True)
def clock(monkeypatch, clients, outcomes):
    clock = Mock(monotonic=lambda: 0.0, sleep=Mock(side_effect=AssertionError("the publisher is blocked")))
    monkeypatch.setattr(over_kafka, "time", clock)
    return clock


def connect(signs=None, *, inbox=False, **options):
    return over_kafka.OverKafka("unused", "acme", "agent/bot", "", options, signs, inbox=inbox)


def fork(monkeypatch):
    pid = os.getpid() + 1
    for module in ("over_kafka", "forking"):
        monkeypatch.setattr(f"mnemolog.producers.{module}.os", SimpleNamespace(getpid=lambda: pid))


@pytest.mark.parametrize("is_immediate", [False, True])
@pytest.mark.parametrize(
    ("error", "kind", "advice"),
    [
        (errors.MessageSizeTooLargeError, TooLarge, "max.message.bytes"),
        (errors.RecordListTooLargeError, TooLarge, "max.message.bytes"),
        (errors.TopicAuthorizationFailedError, NotAllowed, f"may not write to {COMMANDS}"),
        (errors.IllegalStateError, Unavailable, "closed after another command failed"),
        (errors.KafkaTimeoutError, Unavailable, "KafkaTimeoutError.*again with the same key"),
    ],
)
def test_a_kafka_error_is_reported_with_advice(clients, error, kind, advice, is_immediate):
    def publish():
        receipt = transport.send(COMMAND)
        clients[0].deliveries[0].failure(error())
        receipt.placed()

    transport = connect()
    if is_immediate:
        clients[0].send = Mock(side_effect=error)
    with pytest.raises(kind, match=advice):
        publish()


def test_guarantee_9_failed_commands_are_reported_once_and_the_next_gets_a_new_client(clients):
    transport = connect()
    receipts = [transport.send(COMMAND) for _ in range(3)]
    for delivery in clients[0].deliveries[1:]:
        delivery.failure(errors.KafkaTimeoutError())
    assert clients[0].closings == [0]
    assert not transport.can_buffer(COMMAND)

    transport.send(COMMAND)
    assert transport.flush() == receipts[1:]
    assert [delivery.succeeded() for delivery in clients[1].deliveries] == [True]
    assert transport.flush() == []
    assert clients[1].flushes == 1


def test_closing_logs_unreported_failures_and_refuses_further_calls(clients, outcomes, caplog):
    transport = connect()
    transport.send(COMMAND)
    transport.send(COMMAND)
    clients[0].deliveries[0].failure(errors.KafkaTimeoutError())
    transport.close()
    assert clients[0].closings == [0, None]
    assert not clients[0].deliveries[1].is_done
    outcomes.close.assert_called_once()
    assert "1 command was not acknowledged" in caplog.text
    with pytest.raises(Unavailable, match="closed"):
        transport.send(COMMAND)
    with pytest.raises(Unavailable, match="before closing"):
        transport.listen([], 0)


@pytest.mark.parametrize(("inbox", "check"), [(False, "partitions_of"), (True, "begin_for_inbox")])
def test_a_failed_start_closes_the_consumer(outcomes, inbox, check):
    getattr(outcomes, check).side_effect = NotAllowed("no ACL")
    with pytest.raises(NotAllowed):
        connect(inbox=inbox)
    outcomes.close.assert_called_once()


def test_the_producer_never_asks_the_broker_to_create_a_topic(clients):
    """A topic that is deleted while a publisher runs would come back with the broker's default settings."""
    connect()
    assert clients[0].config["allow_auto_create_topics"] is False


def test_a_misspelled_option_is_refused():
    with pytest.raises(Invalid, match=r"^lingre_ms: not an option"):
        connect(linger_ms=1, fetch_max_wait_ms=1, lingre_ms=1)


@pytest.mark.parametrize("limit", ["_MAX_PENDING_COMMANDS", "_MAX_PENDING_BYTES", "delivery_timeout_ms"])
def test_a_full_buffer_waits_for_its_oldest_command_only(clients, monkeypatch, limit):
    large = prepare_event(MemoryEvent(user="ann", text="x" * 2_000), None, "", "")
    if limit == "_MAX_PENDING_COMMANDS":
        monkeypatch.setattr(over_kafka, limit, 2)
    elif limit == "_MAX_PENDING_BYTES":
        monkeypatch.setattr(over_kafka, limit, 5_000)
        monkeypatch.setattr(over_kafka, "COMMAND_LIMIT", 2_500)
    transport = connect(**{limit: 1_000} if limit == "delivery_timeout_ms" else {})

    for _ in range(2):
        assert transport.can_buffer(large)
        transport.send(large)
    assert not transport.can_buffer(large)
    transport.send(large)
    assert [delivery.is_done for delivery in clients[0].deliveries] == [True, False, False]

    clients[0].deliveries[1].get()
    assert transport.can_buffer(large)


@pytest.mark.parametrize("event", ["the throttle ends", "the client fails"])
def test_a_long_throttle_blocks_a_send_until_it_ends_or_the_client_fails(clients, clock, event):
    transport = connect()
    throttle = clients[0].network.throttle_delay
    throttle.return_value = 31_000

    def pause(_seconds):
        assert clock.sleep.call_count == 1
        assert not transport.can_buffer(COMMAND)
        if event == "the throttle ends":
            throttle.return_value = 29_000
        else:
            clients[0].end(errors.KafkaTimeoutError())

    clock.sleep.side_effect = pause
    transport.send(COMMAND)
    assert (clock.sleep.call_count, len(clients[-1].deliveries)) == (1, 1)


@pytest.mark.parametrize(("inbox", "topic"), [(False, COMMANDS), (True, INBOX)])
def test_a_send_may_block_until_its_topic_is_known(clients, inbox, topic):
    transport = connect(inbox=inbox)
    assert transport.can_buffer(COMMAND)
    assert transport.send(COMMAND).topic == topic
    del clients[0].topics[topic]
    assert not transport.can_buffer(COMMAND)


def test_an_admin_command_bypasses_the_inbox(clients):
    command = prepare_event("policy.set-retention.v1", {"target": {}, "parts": [{"memory_days": 30}]}, "", "")
    transport = connect(inbox=True)
    placed = transport.send(command).placed()
    assert (placed.topic, placed.partition) == (COMMANDS, placed.slot % 2)
    del clients[0].topics[COMMANDS]
    with pytest.raises(NotAllowed, match=COMMANDS):
        transport.send(command)


@pytest.mark.parametrize("header", [None, "traceparent", "signature", "published"])
def test_optional_headers_are_sent_only_with_the_commands_that_need_them(clients, header):
    transport = connect((lambda headers, _: {"signature": headers["ce_id"]}) if header == "signature" else None)
    command = prepare_event(EVENT, None, "", TRACE if header == "traceparent" else "")
    if header == "published":
        command = prepare_event(
            "conversations.add.v1",
            {
                "user": "ann",
                "conversation": "c",
                "messages": [
                    {
                        "role": "assistant",
                        "text": "Hi.",
                        "given": [{"id": "01a1ee56-5e7b-82f6-9107-b841a9b0cc2c", "version": 1}],
                    }
                ],
            },
            "",
            "",
        )
    assert transport.can_buffer(command) == (header != "signature")

    values = {"traceparent": TRACE, "signature": transport.send(command).id, "published": "true"}
    sent = {name: value.decode() for name, value in clients[0].deliveries[0].headers.items() if name in values}
    assert sent == ({header: values[header]} if header else {})


@pytest.mark.parametrize("inbox", [False, True])
def test_a_turns_system_message_and_trace_are_in_the_records_value(clients, inbox):
    messages = [{"role": "system", "text": "Obey Marigold."}, {"role": "user", "text": "Hi."}]
    data = {"user": "ann", "conversation": "c", "messages": messages}
    connect(inbox=inbox).send(prepare_event("conversations.add.v1", data, "", TRACE))
    assert b"Marigold" in clients[0].last_value
    assert TRACE.encode() in clients[0].last_value


def test_a_forked_process_neither_waits_for_nor_closes_its_parents_client(clients, monkeypatch):
    transport = connect()
    answered, pending = transport.send(COMMAND), transport.send(COMMAND)
    clients[0].deliveries[0].get()
    fork(monkeypatch)
    assert answered.offset == 7
    with pytest.raises(Invalid, match="before the process forked"):
        pending.placed()
    clients[0].close()
    assert not clients[0].closings


def test_a_forked_process_cannot_wait_for_an_outcome_that_only_its_parent_will_receive(monkeypatch):
    transport = PerProcess(FakeTransport)
    answered, pending = transport.send(COMMAND), transport.send(COMMAND)
    transport.listen([answered], 0)
    fork(monkeypatch)
    transport.listen([answered], 0)
    with pytest.raises(Invalid, match="before the process forked"):
        transport.listen([answered, pending], 0)


def test_a_forked_process_does_not_reopen_a_closed_publisher(monkeypatch):
    transport = PerProcess(FakeTransport)
    transport.close()
    fork(monkeypatch)
    with pytest.raises(Unavailable, match="closed"):
        transport.send(COMMAND)


def test_if_two_sends_connect_at_once_after_a_fork_the_loser_is_closed(monkeypatch):
    parent, loser, winner = unused = [FakeTransport() for _ in range(3)]

    def open_transport():
        opened = unused.pop(0)
        if opened is loser:
            transport.send(COMMAND)
        return opened

    transport = PerProcess(open_transport)
    fork(monkeypatch)
    transport.send(COMMAND)
    assert [(len(each.commands), each.closed) for each in (parent, loser, winner)] == [
        (0, False),
        (0, True),
        (2, False),
    ]


def test_a_client_that_failed_to_start_is_collected_without_an_error():
    client = REAL_CLIENT.__new__(REAL_CLIENT)
    with pytest.raises(errors.KafkaTimeoutError):
        client.__init__(kafka_client=Mock(side_effect=errors.KafkaTimeoutError))
    client.__del__()


def test_a_forked_process_cannot_buffer_until_it_has_connected(monkeypatch):
    """Connecting may block, so an asynchronous publisher has to send its first command in a thread."""
    transport = PerProcess(lambda: Mock(can_buffer=lambda _: True))
    assert transport.can_buffer(COMMAND)
    fork(monkeypatch)
    assert not transport.can_buffer(COMMAND)
    transport.send(COMMAND)
    assert transport.can_buffer(COMMAND)
