"""The log on Kafka can be closed while its partitions are being released."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog

pytestmark = pytest.mark.unit


class Client:
    """A writer or reader that takes a moment to close."""

    closed = 0

    async def close(self) -> None:
        await asyncio.sleep(0)
        self.closed += 1


def test_a_concurrent_close_and_release_close_each_client_once() -> None:
    """Otherwise a worker's clean shutdown would end with an error."""
    log: Any = KafkaLog(Cluster("nowhere:1"))
    writers, readers = [Client() for _ in range(4)], [Client() for _ in range(4)]
    log._writers.update(enumerate(writers))
    log._readers.update({("facts", number): reader for number, reader in enumerate(readers)})

    async def main() -> None:
        await asyncio.gather(log.close(), *(log.release(partition) for partition in range(4)))

    asyncio.run(main())
    assert [client.closed for client in (*writers, *readers)] == [1] * 8


def test_releasing_a_partition_closes_all_of_its_clients_and_no_others() -> None:
    log: Any = KafkaLog(Cluster("nowhere:1"))
    clients = [(Client(), Client(), Client()) for _ in range(2)]
    for partition, (writer, facts, commands) in enumerate(clients):
        log._writers[partition] = writer
        log._readers.update({("facts", partition): facts, ("commands", partition): commands})

    asyncio.run(log.release(1))
    assert [[client.closed for client in own] for own in clients] == [[0, 0, 0], [1, 1, 1]]
