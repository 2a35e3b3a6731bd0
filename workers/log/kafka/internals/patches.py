"""Patches for aiokafka behaviour that cannot be configured. Creating a `Cluster` applies them.

1. Requesting metadata does not create a topic. Broker defaults would give it one partition and a week's retention.
2. The retry backoff between two transactions is 1 ms instead of 20 ms. The broker confirms the end of a transaction
   before it has written the markers, and then asks the client to retry the start of the next transaction.
3. A partly read fetch is freed immediately. It forms a reference cycle with its generator, so each seek would otherwise
   retain up to 1 MiB until the next garbage collection, which is rare in our processes.
4. Readers tolerate header names that are not UTF-8, and empty control batches (`batches.py`).
5. A broker that is not ready yet causes an error instead of an empty answer, and a cancelled start leaks no connection
   (`connections.py`).
6. A closed connection discards the records that it has not sent (`connections.py`).
"""

from __future__ import annotations

import weakref
from functools import cache, partial

from aiokafka import client
from aiokafka.admin import client as admin
from aiokafka.consumer import fetcher
from aiokafka.consumer.fetcher import PartitionRecords
from aiokafka.producer import sender
from aiokafka.protocol.metadata import MetadataRequest

from mnemolog.domain.values.errors import MnemologError
from mnemolog.workers.log.kafka.internals.batches import TolerantRecords
from mnemolog.workers.log.kafka.internals.connections import open_connection


@cache
def patch_aiokafka() -> None:
    """Apply the patches once. Raises MnemologError if this version of aiokafka is incompatible."""
    for module in (client, admin):
        _replace(module, "MetadataRequest", partial(MetadataRequest, allow_auto_topic_creation=False))
    _replace(sender, "BACKOFF_OVERRIDE", 0.001)
    _replace(fetcher, "MemoryRecords", TolerantRecords)
    unpack = PartitionRecords._unpack_records  # noqa: SLF001 -- this generator causes the reference cycle
    _replace(PartitionRecords, "_unpack_records", lambda fetch: unpack(weakref.proxy(fetch)))
    _replace(client, "create_conn", open_connection)


def _replace(owner: object, name: str, value: object) -> None:
    if not hasattr(owner, name):
        message = (
            f"this version of aiokafka is not supported, because it has no {name}; "
            "install the version in constraints.txt"
        )
        raise MnemologError(message)
    setattr(owner, name, value)
