"""Each inbox record takes effect once and in order, wherever the router is interrupted."""

import asyncio
import json
from contextlib import closing, nullcontext
from dataclasses import replace
from itertools import count
from unittest.mock import AsyncMock, Mock, patch

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError
from kafka import KafkaProducer

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.domain.values.topics import INBOX
from mnemolog.workers.inbox.offsets import forwarded_offsets
from tests.support.crashes.calls import each_crash
from tests.support.publishing import inbox_event
from tests.support.system.routers import start_router
from tests.support.system.sequencers import RULES, Sequencers

pytestmark = pytest.mark.unit

USERS = [
    next(user for user in map(str, count()) if partition_of(slot_of("acme", "assistant", user), 2) == partition)
    for partition in range(2)
]
"""One user per partition of the command topic."""


class Inbox:
    """Partition 0 of an inbox, with the events published to it."""

    def __init__(self, cluster, producer):
        self.cluster = cluster
        self._producer = producer
        self._rounds = 0
        self._unreadable = set()
        self._end = 0

    def publish(self):
        """Publish an event for each user, and an unreadable record."""
        events = [inbox_event(f"{user} {self._rounds}", user=user, text=str(self._rounds)) for user in USERS]
        sent = [self._producer.send(self.cluster.topic(INBOX), value, b"key", partition=0) for value in (*events, b"{")]
        offset = sent[-1].get(60).offset
        self._unreadable.add(f"{INBOX}@0@{offset}")
        self._rounds += 1
        self._end = offset + 1

    async def forward(self):
        async with start_router(self.cluster) as router:
            while router.position < self._end:
                await router.step()

    def open_sequencers(self, folder):
        """Open sequencers without an idempotency window, so that only inbox positions can reveal duplicates."""
        return Sequencers(self.cluster, folder, replace(RULES, window_time=0))

    async def decide(self, folder):
        """Let the sequencers catch up, and return how many events have been forwarded, duplicates included."""
        async with self.open_sequencers(folder) as sequencers:
            await sequencers.drain()
            return sum(b'"content"' in command.value for command in await sequencers.commands())

    async def check(self, folder):
        async with self.open_sequencers(folder) as sequencers:
            await sequencers.drain()
            facts = [json.loads(fact.value)["body"] for fact in await sequencers.facts() if "ce_type" in fact.headers]
            assert self._unreadable <= await sequencers.log.find_dead_letters(0)
        for user in USERS:
            assert [int(fact["content"]) for fact in facts if fact["invoker"] == user] == list(range(self._rounds))
        assert (await forwarded_offsets(self.cluster))[0] == self._end


@pytest.fixture
def inbox(kafka):
    cluster = kafka.topics(2)
    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        yield Inbox(cluster, producer)


def test_guarantee_2_a_router_that_is_killed_at_any_step_loses_and_duplicates_nothing(inbox, tmp_path):
    for crash in each_crash((AIOKafkaProducer, "send", "send_batch"), (AIOKafkaConsumer, "commit"), only=is_forwarding):
        inbox.publish()
        with crash:
            asyncio.run(inbox.forward())
        asyncio.run(inbox.forward())
    asyncio.run(inbox.check(tmp_path))


@pytest.mark.parametrize("lost_number", [0, 1])
def test_guarantee_2_a_router_sends_only_the_missing_part_of_a_batch_that_was_partly_decided(
    inbox, tmp_path, lost_number
):
    """A decided event may have been erased since, so sending it again would bring its text back into Kafka."""
    inbox.publish()
    with fail_delivery(lost_number), pytest.raises(Unavailable):
        asyncio.run(inbox.forward())
    assert asyncio.run(inbox.decide(tmp_path)) == 1

    asyncio.run(inbox.forward())
    assert asyncio.run(inbox.decide(tmp_path)) == 2
    asyncio.run(inbox.check(tmp_path))


@pytest.mark.parametrize("step", ["admit_record", "encode"])
def test_guarantee_10_an_unexpected_error_about_one_record_does_not_stop_the_router(inbox, step):
    fail = Mock(side_effect=RecursionError)

    async def run():
        async with start_router(inbox.cluster, encode=fail) as router:
            while router.position < 3:
                await router.step()
            return router.refused

    inbox.publish()
    with patch("mnemolog.workers.inbox.router.admit_record", fail) if step == "admit_record" else nullcontext():
        assert asyncio.run(run()) == 3


@pytest.mark.parametrize("is_due", [False, True])
def test_a_running_router_sends_its_position_only_when_a_check_is_due(inbox, tmp_path, monkeypatch, is_due):
    """No sequencer runs, so every check finds that the log lacks the router's position."""
    if is_due:
        monkeypatch.setattr("mnemolog.workers.inbox.router._CHECK_SECONDS", 0)

    async def run():
        async with start_router(inbox.cluster) as router:
            while router.position < 3:
                await router.step()
            await router.step()
        async with inbox.open_sequencers(tmp_path) as sequencers:
            return [command for command in await sequencers.commands() if b'"cutoff"' in command.value]

    inbox.publish()
    assert bool(asyncio.run(run())) == is_due


def is_forwarding(_client, *arguments):
    """Return whether a call forwards events, rather than the position that a router sends at startup."""
    return not any(isinstance(argument, bytes) and b'"cutoff"' in argument for argument in arguments)


def fail_delivery(number):
    """Patch the client to accept a record, and to report only later that its delivery has failed."""
    send, numbers = AIOKafkaProducer.send, count()

    async def send_or_fail(producer, *arguments, **options):
        if is_forwarding(producer, *arguments) and next(numbers) == number:
            return asyncio.ensure_future(AsyncMock(side_effect=KafkaError("not delivered"))())
        return await send(producer, *arguments, **options)

    return patch.object(AIOKafkaProducer, "send", send_or_fail)


def test_guarantee_9_a_router_commits_offsets_only_after_the_broker_acknowledges_the_records(inbox, tmp_path):
    for number in range(len(USERS) + 1):
        inbox.publish()
        with fail_delivery(number), pytest.raises(Unavailable):
            asyncio.run(inbox.forward())
        asyncio.run(inbox.forward())
    asyncio.run(inbox.check(tmp_path))
