"""A new sequencer commits only after it has seen every earlier fact, even if it was told an old end."""

from contextlib import asynccontextmanager

import pytest

from mnemolog.domain.values.errors import MissedFacts
from mnemolog.domain.values.topics import FACTS
from mnemolog.workers.log.kafka import log as kafka_log
from mnemolog.workers.sequencer.batch_limit import BATCH
from tests.support.sample_commands import add_memory
from tests.support.system.sequencers import Sequencers, envelope, story

pytestmark = pytest.mark.contract


@pytest.fixture
def cluster(kafka):
    return kafka.topics(1)


@asynccontextmanager
async def take_over_blindly(cluster, folder):
    """Start a sequencer while all brokers agree that the fact topic is empty."""
    fetch_ends = kafka_log.fetch_ends

    async def fetch_old_ends(consumer, partitions, **options):
        ends = await fetch_ends(consumer, partitions, **options)
        return {tp: 0 if tp.topic.endswith(FACTS) else end for tp, end in ends.items()}

    folder.mkdir()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kafka_log, "fetch_ends", fetch_old_ends)
        async with Sequencers(cluster, folder) as sequencers:
            patch.undo()
            yield sequencers


async def write_stray(cluster):
    async with cluster.producer() as producer:
        await producer.send_and_wait(cluster.topic(FACTS), b"foreign", key=b"foreign", partition=0)


@story
async def test_guarantee_1_a_sequencer_that_missed_facts_commits_nothing_and_recovers(cluster, tmp_path):
    await write_stray(cluster)
    async with Sequencers(cluster, tmp_path) as first:
        await first.tell(add_memory("first"))
        await first.append(envelope(add_memory("second")))

    async with take_over_blindly(cluster, tmp_path / "second") as second:
        with pytest.raises(MissedFacts, match="ends at offset 0, but it ends at 3"):
            await second.drain()
        assert second.each[0].batch_limit.failures == 0
        assert second.each[0].batch_limit.commands == BATCH

        await second.each[0].start()
        assert len(await second.drain()) == 1
        await second.log.end(0)
        keys = [fact.key for fact in await second.facts()]
    assert len(set(keys)) == len(keys) == 2


@story
async def test_guarantee_10_stray_records_after_the_replay_do_not_block_the_first_commit(cluster, tmp_path):
    async with Sequencers(cluster, tmp_path) as sequencers:
        for _ in range(3):
            await write_stray(cluster)
        await sequencers.tell(add_memory())
        await sequencers.log.end(0)
        assert [fact.offset for fact in await sequencers.facts()] == [3], "no transaction was aborted"


@asynccontextmanager
async def begin_with_marker(cluster):
    """Imitate Redpanda, whose transactions begin with an offset that stops committed reads until they end."""
    async with cluster.producer(transactional_id=f"{cluster.prefix}marker") as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(cluster.topic(FACTS), b"begin", key=b"begin", partition=0)
        yield
        await producer.abort_transaction()


@story
async def test_guarantee_2_a_marker_at_the_start_of_a_transaction_does_not_block_the_first_commit(cluster, tmp_path):
    async with Sequencers(cluster, tmp_path) as sequencers:
        await sequencers.append(envelope(add_memory()))
        async with begin_with_marker(cluster):
            await sequencers.drain()
        await sequencers.log.end(0)
        assert [fact.offset for fact in await sequencers.facts()] == [1], "no transaction was aborted"


@story
async def test_guarantee_1_a_missed_fact_is_found_behind_an_open_transaction(cluster, tmp_path):
    async with begin_with_marker(cluster):
        async with Sequencers(cluster, tmp_path) as first:
            await first.append(envelope(add_memory("first")))
            await first.log.bounds(0)
            await first.each[0].step()

        (tmp_path / "second").mkdir()
        async with Sequencers(cluster, tmp_path / "second") as second:
            with pytest.raises(MissedFacts, match="ends at offset 0, but it ends at 3"):
                await second.drain()
