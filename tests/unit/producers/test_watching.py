"""A rejection or failure that the program has not noticed is raised on closing, or else logged."""

import asyncio
from dataclasses import replace
from unittest.mock import Mock

import pytest

from mnemolog import AsyncPublisher, MemoryEvent, Publisher
from mnemolog.domain.codec import encode_outcome
from mnemolog.producers import NotAllowed, NotStored, Placed, Reason, Receipt, Rejected, Unavailable, watching
from mnemolog.producers.prepared_commands import prepare_event
from mnemolog.producers.receipt import Expected
from tests.support.publishing import FakeAcknowledgement, FakeTransport, make_outcome, make_receipt
from tests.support.waiting import until

pytestmark = pytest.mark.unit
EVENT = MemoryEvent(user="ann", text="Likes tea.")
COMMAND = prepare_event(EVENT, None, "", "")
REJECTED = Rejected(Reason.KEY_REUSED, "choose another key")


class Rejecting(FakeTransport):
    """Answers with the outcome, like a server. It rejects the keys that begin with "bad", and fails "lost"."""

    def send(self, prepared):
        if prepared.key == "lost":
            return Receipt("lost", FakeAcknowledgement(NotAllowed("no right")))
        receipt = super().send(prepared)
        outcome = make_outcome(receipt.offset, "command-id")
        receipt.tell(replace(outcome, result=REJECTED) if prepared.key.startswith("bad") else outcome)
        return receipt

    def listen(self, _receipts, _deadline):
        pass


def test_guarantee_9_closing_raises_once_for_the_rejections_that_were_not_read(caplog):
    transport = Rejecting()
    publisher = Publisher(transport)
    _, read, *unread = (publisher.publish(EVENT, key=key) for key in ("good", "bad-1", "bad-2", "bad-3"))
    publisher.flush()
    publisher.outcome(read)

    with pytest.raises(NotStored, match=r"2 commands were rejected.*command-id, key-reused: choose") as raised:
        publisher.close()
    publisher.close()

    assert raised.value.receipts == tuple(unread)
    assert not isinstance(raised.value, Unavailable)
    assert (transport.closed, caplog.text) == (True, "")


def test_closing_an_async_publisher_raises_for_an_unread_rejection():
    async def main():
        async with AsyncPublisher(Rejecting()) as publisher:
            await publisher.publish(EVENT, key="bad")

    with pytest.raises(NotStored, match="1 command was rejected"):
        asyncio.run(main())


def test_an_exception_in_the_with_block_propagates_and_rejections_are_logged_without_keys(caplog):
    def fail():
        with Publisher(Rejecting()) as publisher:
            publisher.publish(EVENT, key="bad-ann@example.org")
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    assert "key-reused" in caplog.text
    assert "ann@" not in caplog.text


def test_a_running_program_logs_what_stays_unnoticed_and_closing_still_raises(monkeypatch, caplog):
    monkeypatch.setattr(watching, "_UNREAD_SECONDS", 0)
    publisher = Publisher(Rejecting())
    for key in ("bad", "lost"):
        publisher.publish(EVENT, key=key)

    until(lambda: "key-reused" in caplog.text and "no right" in caplog.text)
    with pytest.raises(NotStored):
        publisher.close()
    assert len(caplog.records) == 2


def test_any_number_of_rejections_may_be_read_after_the_watcher_has_seen_them(caplog):
    with Publisher(Rejecting()) as publisher:
        receipts = [publisher.publish(EVENT, key="bad") for _ in range(watching._MAX_LOGGED + 1)]
        publisher._transport.check(0)
        publisher.outcomes(receipts)
    assert not caplog.text


@pytest.mark.parametrize(("fetches", "confirms", "is_logged"), [(0, 1, True), (1, 1, False), (0, 0, False)])
def test_a_missing_outcome_is_fetched_only_if_that_does_not_resend_the_command(caplog, fetches, confirms, is_logged):
    watch = watching.Watch(FakeTransport(), fetches=fetches, confirms=confirms)
    watch.send(COMMAND)
    assert watch.confirm() == []
    watch.close()
    assert ("1 published command has no outcome yet" in caplog.text) == is_logged


def test_without_the_right_to_read_outcomes_watching_stops_after_one_warning(caplog):
    transport = FakeTransport()
    transport.listen = Mock(side_effect=NotAllowed("no ACL"))
    watch = watching.Watch(transport, fetches=True)
    for _ in range(2):
        watch.send(COMMAND)
        watch.confirm()
    watch.close()
    assert ["confirm=False" in message for message in caplog.messages] == [True]


def test_a_backlog_keeps_a_bounded_number_of_receipts_and_counts_the_others(monkeypatch, caplog):
    monkeypatch.setattr(watching, "_MAX_UNDECIDED", 2)
    watch = watching.Watch(FakeTransport())
    for _ in range(5):
        watch.send(COMMAND)
    watch.check(0)
    assert len(watch._undecided) == 2
    watch.close()
    assert "5 published commands have no outcome yet" in caplog.text


@pytest.mark.parametrize("topic", ["memory.commands", "memory.inbox"])
def test_an_acceptance_is_recognised_without_decoding_and_only_for_its_own_command(topic):
    """Both commands have one id, and the offset 1 is the end of 11."""
    accepted, rejected = (Receipt("id", FakeAcknowledgement(Placed("id", topic, 2, offset, 0))) for offset in (11, 1))
    expected = Expected()
    expected.add(accepted)
    expected.add(rejected)

    def tell(offset, **fields):
        inbox = (2, offset) if topic == "memory.inbox" else None
        expected.tell(record := encode_outcome(replace(make_outcome(offset), inbox=inbox, **fields)))
        return record

    record = tell(11)
    assert (accepted.has_outcome(), accepted.is_rejected(), accepted.heard) == (True, False, [record])
    assert not rejected.has_outcome()
    tell(1, result=REJECTED)
    assert (rejected.is_rejected(), accepted.is_rejected(), make_receipt(0).is_rejected()) == (True, False, False)
