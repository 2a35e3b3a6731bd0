"""Kafka connection settings, topic names and client factories."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.errors import KafkaTimeoutError

from mnemolog.domain.values.topics import FACTS, LARGEST_REQUEST
from mnemolog.workers.log.kafka.brokers import LiveBrokers
from mnemolog.workers.log.kafka.internals.client import Client, KafkaClient
from mnemolog.workers.log.kafka.internals.members import force_close
from mnemolog.workers.log.kafka.internals.patches import patch_aiokafka

ELECTION_SECONDS = 40.0
"""A timeout that is long enough for Kafka to replace a failed broker."""
_CLOSE_TIMEOUT_SECONDS = 5.0
"""The timeout for closing a client. Without it, closing would wait for an unreachable broker."""
_FORCE_CLOSE_SECONDS = 0.25
"""How long a caller waits while its client is force-closed. After that, closing continues in the background."""
FETCH_BYTES = 1 << 20
_BATCH_BYTES = 64 << 10
"""The producer's batch size. Brokers only ever send whole batches to consumers.

Reading a single record therefore costs this much, and a consumer whose fetch quota cannot cover a batch gets nothing.
"""
_POLL_MS = 200
"""The interval at which a consumer checks for partitions to fetch, if nothing wakes it earlier."""
_REQUEST_TIMEOUT_MS = 5_000
"""The timeout for a broker request. It must exceed any wait time that we ask the broker for.

On timeout, the client closes the connection and looks for the new leader. All requests can be retried. With the
client's default of 40 s, the partitions of a hung or disconnected broker would be unusable for minutes.
"""
_IDLE_MS = 180_000
"""Idle connections are closed after this time, before a firewall forgets them. Azure's does so after four minutes."""

_Client = TypeVar("_Client", AIOKafkaConsumer, AIOKafkaProducer)
_AnyClient = TypeVar("_AnyClient", AIOKafkaConsumer, AIOKafkaProducer, AIOKafkaAdminClient)


@dataclass(frozen=True, slots=True)
class Cluster:
    """Addresses and settings of a Kafka cluster.

    `servers` are host:port, separated by commas; `prefix` precedes the name of every topic and transactional id.
    `options` are passed to every client: login and trusted certificates.

    `fetch_wait` is how long (ms) a broker may delay an empty fetch, `poll` how long (s) a read at the end of a topic
    waits for more. New records are sent at once, so neither adds latency.
    """

    servers: str
    partitions: int = 1
    prefix: str = ""
    fetch_wait: int = 200
    poll: float = 0.05
    options: Mapping[str, Any] = field(default_factory=dict, repr=False)
    session: int = 6
    """The number of seconds without a heartbeat after which a member's partitions are reassigned."""
    skipped: frozenset[tuple[int, int]] = frozenset()
    """The (partition, offset) pairs of damaged facts that the operator has told all readers to skip."""
    client_id: str = "mnemolog"
    """The client name shown in broker metrics, logs and quotas."""

    def __post_init__(self) -> None:
        patch_aiokafka()

    def for_followers(self) -> Cluster:
        """Return settings for clients that follow topics continuously, using long polls to reduce idle load.

        An idle worker reports once per poll that it is up to date, and alerts rely on that.
        """
        return replace(self, fetch_wait=2_000, poll=2.0)

    def topic(self, name: str) -> str:
        """Return the full name of a topic in this cluster."""
        return self.prefix + name

    @property
    def brokers(self) -> LiveBrokers:
        """What the clients of this process have learned about the brokers."""
        return _found.setdefault(self.servers, LiveBrokers())

    @property
    def known(self) -> list[str]:
        """The configured servers, and the live brokers that a client of this process has discovered through them.

        Later clients bootstrap from this list, because the configured servers may be down by then.
        """
        return self.brokers.list_addresses(self.servers.split(","))

    def explain_lost_facts(self, partition: int, first: int) -> str:
        """Explain why a partition whose facts start at offset `first` is unusable, or return "" if it is fine."""
        if not first or (partition, first - 1) in self.skipped:
            return ""
        return (
            f"Kafka has deleted offsets 0 to {first - 1} of {self.topic(FACTS)} partition {partition}: "
            "check the topic's settings and restore the log, "
            f"or skip them by setting MNEMOLOG_SKIP_FACTS={partition}@{first - 1}"
        )

    def transactional_id(self, partition: int) -> str:
        """Return the transactional id of a partition's sequencer. Only the newest process that uses it can write."""
        return f"{self.prefix}mnemolog.sequencer.{partition}"

    def group(self, name: str) -> str:
        """Return the full name of a consumer group in this cluster."""
        return f"{self.prefix}mnemolog.{name}"

    def consumer(self, *, group: str | None = None, isolation: str = "read_committed") -> AIOKafkaConsumer:
        """Return a consumer that starts only at explicit offsets. It may commit offsets for `group`, but joins none."""
        return self.create_client(
            AIOKafkaConsumer,
            group_id=group and self.group(group),
            enable_auto_commit=False,
            auto_offset_reset="none",
            isolation_level=isolation,
            fetch_max_wait_ms=self.fetch_wait,
            consumer_timeout_ms=max(self.fetch_wait, _POLL_MS),
            max_partition_fetch_bytes=FETCH_BYTES,
        )

    def producer(self, batch_bytes: int = _BATCH_BYTES, **settings: Any) -> AIOKafkaProducer:
        """Return an idempotent producer that waits for all in-sync replicas and sends at once."""
        return self.create_client(
            AIOKafkaProducer,
            enable_idempotence=True,
            acks="all",
            linger_ms=0,
            max_batch_size=batch_bytes,
            max_request_size=LARGEST_REQUEST,
            **settings,
        )

    def admin(self) -> AIOKafkaAdminClient:
        """Return an admin client for querying topics and their settings."""
        return self.create_client(AIOKafkaAdminClient)

    def create_client(self, kind: type[_AnyClient], answer_ms: int | None = None, **settings: Any) -> _AnyClient:
        """Create a client that avoids brokers that have been replaced. `answer_ms` is its timeout per request."""
        shared = {"bootstrap_servers": self.known, "client_id": self.client_id, "connections_max_idle_ms": _IDLE_MS}
        client = kind(**{**shared, **settings, **self.options})
        Client.adopt(client, self.brokers, answer_ms or _REQUEST_TIMEOUT_MS)
        return client

    async def start_client(self, client: _Client) -> _Client:
        """Start a client, and close it if the start fails. Raises KafkaError."""
        try:
            async with limit_wait(ELECTION_SECONDS, "response to a new client"):
                await client.start()
        except BaseException:
            await close_quietly(client.stop)
            raise
        return client


_found: dict[str, LiveBrokers] = {}
"""The brokers behind each list of bootstrap servers."""


@contextlib.asynccontextmanager
async def limit_wait(seconds: float, awaited: str) -> AsyncIterator[None]:
    """Raise KafkaTimeoutError if a block takes too long. `awaited` names what it waits for, such as "acknowledgement".

    An idempotent producer retries forever, both to get its id and to deliver a record.
    """
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        message = f"no {awaited} after {seconds:.0f} s; a broker may be cut off, or too few replicas are in sync"
        raise KafkaTimeoutError(message) from error


async def close_quietly(act: Callable[[], Awaitable[object]]) -> None:
    """Close or abort a client that may already be broken, waiting a few seconds at most and ignoring errors.

    `act` runs in its own task, because the clients swallow a cancellation while they close. A cancellation must reach
    the caller, or a worker that was told to stop would keep running.

    If closing times out, is cancelled or fails, the client is force-closed. Otherwise it would keep its connections and
    tasks, and a producer could still deliver records that the caller has given up on.
    """
    closing = asyncio.create_task(_attempt(act))
    try:
        await asyncio.wait([closing], timeout=_CLOSE_TIMEOUT_SECONDS)
    finally:
        if not closing.done() or closing.cancelled() or not closing.result():
            closing.cancel()
            # Only force a client's `stop` or `close`, not other actions such as aborting a transaction.
            client = getattr(act, "__self__", None)
            if isinstance(client, KafkaClient) and act.__name__ in {"stop", "close"}:
                forcing = asyncio.create_task(force_close(client, _CLOSE_TIMEOUT_SECONDS))
                _forcing.add(forcing)
                forcing.add_done_callback(_forcing.discard)
                await asyncio.wait([forcing], timeout=_FORCE_CLOSE_SECONDS)


_forcing: set[asyncio.Task[None]] = set()
"""Keeps running tasks alive, since the event loop only holds weak references to them."""


async def _attempt(act: Callable[[], Awaitable[object]]) -> bool:
    """Run `act` and return whether it succeeded."""
    with contextlib.suppress(Exception):
        await act()
        return True
    return False
