"""Transactions, fencing and acknowledgements on a real Kafka."""

import asyncio
import secrets
import subprocess
import sys
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, patch

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError
from aiokafka.producer.sender import Sender
from kafka import KafkaProducer

from mnemolog import MemoryEvent
from mnemolog.cluster.commands import KafkaCommands
from mnemolog.domain.codec import encode_command, encode_outcome
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.outcomes import Accepted, Outcome, Reason, Rejected
from mnemolog.domain.values.records import CONTROL_KEY, DeadLetter, FactRecord, OutcomeRecord, Position, Transaction
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS, INBOX, OUTCOMES, USAGE
from mnemolog.producers import Publisher, PublishError
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.records import headers_of
from mnemolog.workers.log.kafka.topics import fetch_topics
from tests.support import sample_commands
from tests.support.crashes.calls import each_crash
from tests.support.doubles.store import MemoryStore
from tests.support.given import given
from tests.support.simulation import invariants
from tests.support.system.sequencers import Sequencers, envelope, everything
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit

TAKE_OVER = """
import asyncio, sys
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.cluster import Cluster

async def take():
    log = KafkaLog(Cluster(sys.argv[1], prefix=sys.argv[2], client_id="another"))
    await log.take(0)
    await log.close()

asyncio.run(take())
"""


@pytest.fixture
def cluster(kafka):
    return kafka.topics(1)


@asynccontextmanager
async def open_log(cluster):
    log = KafkaLog(cluster)
    try:
        yield log
    finally:
        await log.close()


def fail_later():
    """Return a delivery future that fails after the client has accepted the record."""
    return asyncio.ensure_future(AsyncMock(side_effect=KafkaError("rejected"))())


def make_transaction(name):
    """Return a transaction with each kind of record, too large for a single producer batch."""
    ((_, sample),) = given(sample_commands.add_memory()).log
    facts = [FactRecord(f"{sample.key}{name}{n}", sample.headers, b"x" * 40_000) for n in range(2)]
    return Transaction(
        Position(0, 1),
        name,
        control=True,
        facts=tuple(facts),
        outcomes=(OutcomeRecord(name, b"{}"),),
        tombstones=(f"{sample.key}{name}9",),
        dead_letters=(DeadLetter(name, "malformed"),),
    )


async def find_parts(log, transaction):
    """Return, for each record of a transaction, whether readers get it."""
    await log.end(0)
    await log.bounds(0, OUTCOMES)
    facts = await everything(log, "facts", 0)
    keys = {record.key for record in facts}
    return {
        **{record.key: record.key in keys for record in transaction.facts},
        "tombstone": any(fact.key in transaction.tombstones and fact.value is None for fact in facts),
        "position": any(fact.key == CONTROL_KEY and fact.headers["command"] == transaction.last for fact in facts),
        "outcome": transaction.last in {outcome.key for _, outcome in await log.outcomes(0, 0, 100)},
        "dead letter": transaction.last in await log.find_dead_letters(0),
    }


def test_guarantee_2_a_killed_commit_stores_all_of_its_records_or_none(cluster):
    async def run():
        results = []
        steps = (AIOKafkaProducer, "begin_transaction", "send_batch", "commit_transaction")
        async with open_log(cluster) as log, open_log(cluster) as reader:
            await log.take(0)
            for number, crash in enumerate(each_crash(steps)):
                transaction = make_transaction(str(number))
                with crash:
                    await log.commit(0, transaction)
                await log.take(0)  # This waits for the transaction's markers.
                parts = await find_parts(reader, transaction)
                assert len(set(parts.values())) == 1, (crash.place, parts)
                results.append(parts["outcome"])
        return results

    *killed_early, killed_after_commit, uninterrupted = asyncio.run(run())
    assert (any(killed_early), killed_after_commit, uninterrupted) == (False, True, True)


@pytest.mark.parametrize("topic", [FACTS, OUTCOMES, DEAD_LETTERS])
def test_guarantee_2_nothing_is_committed_if_the_broker_rejects_one_batch(cluster, topic):
    send_batch = AIOKafkaProducer.send_batch

    async def reject(producer, batch, name, **options):
        if name != cluster.topic(topic):
            return await send_batch(producer, batch, name, **options)
        return fail_later()

    async def run():
        transaction = make_transaction("0")
        async with open_log(cluster) as log:
            await log.take(0)
            with patch.object(AIOKafkaProducer, "send_batch", reject), pytest.raises(Unavailable):
                await log.commit(0, transaction)
            await log.take(0)
            assert not any((await find_parts(log, transaction)).values())

    asyncio.run(run())


def test_guarantee_1_a_sequencer_is_fenced_by_one_in_another_process(cluster):
    async def run():
        async with open_log(cluster) as log:
            await log.take(0)
            await log.commit(0, make_transaction("0"))
            command = [sys.executable, "-c", TAKE_OVER, cluster.servers, cluster.prefix]
            await asyncio.to_thread(subprocess.run, command, check=True)
            with pytest.raises(Fenced):  # Even an empty transaction must be fenced.
                await log.commit(0, Transaction(Position(0, 1), "0", control=False))

    asyncio.run(run())


async def abort(cluster, topic, key, value, headers=()):
    """Write a record in a transaction, and abort it once the broker has the record."""
    async with cluster.producer(transactional_id=f"{cluster.prefix}aborting") as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(cluster.topic(topic), value, key.encode(), 0, headers=list(headers))
        await producer.abort_transaction()


async def decide_twice(cluster, log, command):
    """Accept the first command in a transaction that is aborted, and then reject it in one that is committed."""
    position, source = Position(0, 1), Position(0, 0)
    aborted = encode_outcome(Outcome(command, Accepted(()), position, source))
    await abort(cluster, OUTCOMES, aborted.key, aborted.value)
    committed = encode_outcome(Outcome(command, Rejected(Reason.HELD, "held"), position, source))
    await log.take(0)
    await log.commit(0, Transaction(position, command, control=True, outcomes=(committed,)))


def test_guarantee_2_a_publisher_ignores_the_outcome_in_an_aborted_transaction(cluster):
    async def decide(command):
        async with open_log(cluster) as log:
            await decide_twice(cluster, log, command)

    with Publisher(
        cluster.servers, tenant="acme", actor="agent/planner", topic_prefix=cluster.prefix, inbox=False
    ) as publisher:
        receipt = publisher.publish(MemoryEvent(agent="bot", user="ann", text="likes tea"))
        receipt.placed()
        asyncio.run(decide(receipt.id))
        assert publisher.outcome(receipt, timeout=60).result == Rejected(Reason.HELD, "held")


@pytest.mark.parametrize("call", ["submit", "publish"])
def test_guarantee_5_a_gateway_returns_the_committed_outcome_once_the_views_are_updated(cluster, call):
    async def run():
        store, command = MemoryStore(), envelope(sample_commands.add_memory())
        await store.apply(0, 0, [], Checkpoint(1, Position(0, 0)))
        store.read_checkpoint = AsyncMock(wraps=store.read_checkpoint)
        async with open_log(cluster) as log, open_log(cluster) as sequencer_log:
            gateway = KafkaCommands(cluster, log, store, write_wait=60, admit=AsyncMock())
            gateway.start()
            try:
                answer = asyncio.create_task(
                    gateway.submit(command) if call == "submit" else gateway.publish([command], 60)
                )
                await until_async(lambda: sequencer_log.commands(0, 0, 1))
                await decide_twice(cluster, sequencer_log, command.id)
                await until_async(lambda: answer.done() or store.read_checkpoint.await_count > 5)
                assert not answer.done()

                await store.apply(0, 1, [], Checkpoint(2, Position(0, 1)))
                return await answer if call == "submit" else (await answer)[0].outcome
            finally:
                await gateway.stop()

    assert asyncio.run(run()).result == Rejected(Reason.HELD, "held")


def test_guarantee_2_a_command_in_an_aborted_transaction_is_not_decided(cluster):
    async def run():
        aborted, sent = (encode_command(envelope(sample_commands.add_memory())) for _ in "ab")
        await abort(cluster, COMMANDS, aborted.key, aborted.value, headers_of(aborted.headers))
        async with open_log(cluster) as log:
            await log.append(0, [sent])
            records = await until_async(lambda: log.commands(0, 0, 10))
        assert [record.value for record in records] == [sent.value]

    asyncio.run(run())


def test_guarantee_9_an_append_fails_unless_the_broker_has_acknowledged_it(cluster):
    """The next append needs a new producer, because the broker rejects a gap in a producer's sequence numbers."""
    lost, sent = (encode_command(envelope(sample_commands.add_memory())) for _ in "ab")

    async def run():
        async with open_log(cluster) as log:
            with patch.object(AIOKafkaProducer, "send", autospec=True, side_effect=AIOKafkaProducer.send) as send:
                deliver, send.side_effect = send.side_effect, lambda *_, **__: fail_later()
                with pytest.raises(Unavailable):
                    await log.append(0, [lost])
                send.side_effect = deliver
                assert await log.append(0, [sent]) == [0]
        first_producer, second_producer = (call.args[0] for call in send.call_args_list)
        assert first_producer is not second_producer

    asyncio.run(run())


def test_guarantee_10_foreign_records_among_the_commands_and_the_facts_block_nothing(cluster, tmp_path):
    async def run():
        async with cluster.producer() as producer:
            for topic in (COMMANDS, FACTS):
                for key, value, headers in [
                    (b"stray", b"", []),
                    (b"\xff", b"\xff", [("ce_id", b"\xff"), ("actor", None)]),
                ]:
                    await producer.send_and_wait(cluster.topic(topic), value, key, 0, headers=headers)

        async with Sequencers(cluster, tmp_path) as sequencers:
            await sequencers.append(envelope(sample_commands.add_memory()))
            unreadable, valid = await sequencers.drain()
            assert (unreadable.result.reason, type(valid.result)) == (Reason.MALFORMED, Accepted)
            assert len(invariants.facts_of(await sequencers.facts())) == 1
            await until_async(lambda: sequencers.log.find_dead_letters(0), accept=lambda letters: len(letters) == 2)

    asyncio.run(run())


@pytest.mark.parametrize("call", ["submit", "publish"])
def test_guarantee_3_a_gateway_returns_separate_outcomes_for_two_commands_with_the_same_id(cluster, tmp_path, call):
    """The gateway sends immediately after starting, so it must first wait for its outcome listener."""

    async def run():
        store = MemoryStore()
        await store.apply(0, 0, [], Checkpoint(9, Position(0, 9)))
        async with open_log(cluster) as log, Sequencers(cluster, tmp_path) as sequencers:
            await sequencers.append(envelope(sample_commands.add_memory("tea"), identifier="key"))
            gateway = KafkaCommands(cluster, log, store, write_wait=30, admit=AsyncMock())
            command = envelope(sample_commands.add_memory("coffee"), identifier="key")
            answer = asyncio.create_task(
                gateway.submit(command) if call == "submit" else gateway.publish([command], 30)
            )
            assert len(await log.commands(0, 1, 1)) == 0
            gateway.start()
            try:
                await until_async(lambda: log.commands(0, 1, 1))
                await sequencers.drain()
                return await answer if call == "submit" else (await answer)[0].outcome
            finally:
                await gateway.stop()

    assert asyncio.run(run()).result.reason is Reason.KEY_REUSED


@pytest.mark.parametrize("inbox", [False, True])
def test_guarantee_3_a_publisher_gives_a_key_the_same_command_id_each_time(cluster, inbox):
    options = {"tenant": "acme", "actor": "agent/planner", "topic_prefix": cluster.prefix, "inbox": inbox}
    options["confirm"] = False  # No sequencer runs.
    with Publisher(cluster.servers, **options) as publisher:
        ids = [
            publisher.publish(MemoryEvent(agent="bot", user="ann", text="tea"), key=key).id for key in ("a", "a", "b")
        ]
    assert ids[0] == ids[1] != ids[2]


def test_guarantee_9_a_publisher_reports_a_command_that_the_broker_has_rejected(kafka):
    tiny = {"cleanup.policy": "delete", "message.timestamp.type": "LogAppendTime", "max.message.bytes": "500"}
    cluster = kafka.topics(1, {COMMANDS: tiny})
    with Publisher(
        cluster.servers, tenant="acme", actor="agent/planner", topic_prefix=cluster.prefix, inbox=False
    ) as publisher:
        publisher.publish(MemoryEvent(agent="bot", user="ann", text=secrets.token_hex(2_000)))
        with pytest.raises(PublishError):
            publisher.flush()


def test_guarantee_9_a_worker_refuses_a_topic_that_would_delete_facts(kafka):
    cluster = kafka.topics(1, {FACTS: {"cleanup.policy": "delete"}})

    async def run():
        async with open_log(cluster) as log:
            await log.start()

    with pytest.raises(Unavailable, match=r"cleanup\.policy is delete"):
        asyncio.run(run())


def test_guarantee_7_topic_settings_purge_erased_data_in_time_and_keep_unread_commands(cluster):
    """The retention periods are too long to wait for, so the test reads the topic settings from the broker."""
    hour = 3_600_000
    topics = asyncio.run(fetch_topics(cluster, [COMMANDS, INBOX, FACTS, USAGE]))
    for name in (FACTS, USAGE):
        settings = topics[cluster.topic(name)].settings
        assert settings["cleanup.policy"] == "compact"
        assert max(int(settings["max.compaction.lag.ms"]), int(settings["segment.ms"])) <= 6 * hour
    for name in (COMMANDS, INBOX):
        settings = topics[cluster.topic(name)].settings
        assert (int(settings["retention.ms"]), settings["retention.bytes"]) == (7 * 24 * hour, "-1")
        assert int(settings["segment.ms"]) <= 6 * hour


# A single broker cannot show the effect of `acks`, so these tests read the clients' effective settings.


@pytest.mark.parametrize("inbox", [False, True])
def test_guarantee_9_a_publisher_waits_for_all_replicas_and_retries_idempotently(cluster, inbox):
    options = {"tenant": "acme", "actor": "agent/planner", "topic_prefix": cluster.prefix, "inbox": inbox}
    options["confirm"] = False  # No sequencer runs.
    with (
        patch.object(KafkaProducer, "send", autospec=True, side_effect=KafkaProducer.send) as send,
        Publisher(cluster.servers, **options) as publisher,
    ):
        publisher.publish(MemoryEvent(agent="bot", user="ann", text="likes tea"))
    settings = send.call_args.args[0].config
    assert (settings["acks"], settings["enable_idempotence"]) == (-1, True)


def test_guarantee_9_gateways_and_workers_wait_for_all_replicas_and_retry_idempotently(cluster):
    async def run():
        async with open_log(cluster) as log:
            await log.append(0, [encode_command(envelope(sample_commands.add_memory()))])
            await log.take(0)

    with patch.object(Sender, "start", autospec=True, side_effect=Sender.start) as start:
        asyncio.run(run())
    senders = [call.args[0] for call in start.call_args_list]
    assert [(sender._acks, sender._txn_manager is not None) for sender in senders] == [(-1, True)] * 2
