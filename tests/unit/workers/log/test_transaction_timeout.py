"""A single command cannot be split into smaller batches, so its transaction gets more time after a timeout."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import ProducerFenced

from mnemolog.domain.values.errors import Fenced
from mnemolog.domain.values.records import START, OutcomeRecord, Transaction
from mnemolog.workers.log.kafka import transaction as kafka_transaction
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit


class AbortingBroker:
    """Aborts every transaction after `delay` seconds on a fake clock, and records each producer's timeout."""

    def __init__(self):
        self.now = 0
        self.delay = 0
        self.timeouts = []

    def create_producer(self, *_, transaction_timeout_ms, **_options):
        self.timeouts.append(transaction_timeout_ms // 1_000)
        return AsyncMock(
            create_batch=Mock,
            send_batch=self._abort,
            _txn_manager=SimpleNamespace(wait_for_transaction_end=lambda: None),
        )

    async def _abort(self, *_, **_options):
        self.now += self.delay
        raise ProducerFenced


@pytest.mark.parametrize(
    ("commands", "delays", "expected_timeouts"),
    [
        pytest.param(1, [500] * 5, [30, 60, 120, 240, 480, 480], id="doubles up to a maximum"),
        pytest.param(2, [500], [30, 30], id="a batch can be split instead"),
        pytest.param(1, [29], [30, 30], id="another failure than a timeout"),
        pytest.param(1, [31, 31], [30, 60, 30], id="returns to the default"),
    ],
)
@story
async def test_the_timeout_grows_only_after_a_single_command_timed_out(
    monkeypatch, commands, delays, expected_timeouts
):
    broker = AbortingBroker()
    monkeypatch.setattr(Cluster, "producer", broker.create_producer)
    monkeypatch.setattr(KafkaLog, "end", AsyncMock(return_value=0))
    monkeypatch.setattr(kafka_transaction, "time", SimpleNamespace(monotonic=lambda: broker.now))
    transaction = Transaction(START, "c", control=False, outcomes=(OutcomeRecord("c", b"{}"),) * commands)

    log = KafkaLog(Cluster("unused"))
    await log.take(0)
    for delay in delays:
        broker.delay = delay
        with pytest.raises(Fenced):
            await log.commit(0, transaction)
        await log.take(0)
    await log.close()

    assert broker.timeouts == expected_timeouts
