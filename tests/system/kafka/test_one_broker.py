"""A single broker cannot create its internal topics with Kafka's default replication factor of three."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from deploy.stack.kafka import Broker, CannotStart
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS
from mnemolog.workers.hosting import membership
from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.log.kafka import transaction as kafka_transaction
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.transaction import Writer
from tests.support.brokers import Kafka
from tests.support.containers import skip_or_fail
from tests.support.waiting import until_async

pytestmark = [pytest.mark.system, pytest.mark.slow]

_TIMEOUT = 3.0
_COPIES = {"offsets.topic.replication.factor": "3", "transaction.state.log.replication.factor": "3"}


@pytest.fixture(scope="module")
def alone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Create the topics on a single broker with the default replication settings."""
    try:
        broker = Broker(tmp_path_factory.mktemp("alone"), settings=_COPIES)
        broker.start()
    except CannotStart as error:
        skip_or_fail(f"no local Kafka: {error}")
    yield Kafka(broker.servers, broker).topics(1)
    broker.stop()


def test_a_missing_transaction_coordinator_names_the_replication_setting(
    alone: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a timeout, the client would silently wait forever for a transaction coordinator."""
    monkeypatch.setattr(kafka_transaction, "_OPENING_TIMEOUT_SECONDS", _TIMEOUT)
    with pytest.raises(Unavailable, match=r"__transaction_state.*transaction\.state\.log\.replication\.factor"):
        asyncio.run(Writer(alone, 0).open())


def test_a_missing_group_coordinator_names_the_replication_setting(
    alone: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a timeout, the client would wait forever for a group coordinator."""
    monkeypatch.setattr(membership, "_COORDINATOR_TIMEOUT_SECONDS", _TIMEOUT)

    async def work(partition: int) -> None:
        pytest.fail(f"partition {partition} was shared out")

    async def story() -> str:
        share = Assignment(alone, COMMANDS, "sequencer", work)
        before, running = share.waiting, asyncio.create_task(share.run())
        await until_async(lambda: share.waiting != before, 0.1, timeout=120)
        assert not share.joined
        await share.stop()
        await running
        return share.waiting

    said = asyncio.run(story())
    assert "__consumer_offsets" in said
    assert "offsets.topic.replication.factor" in said
