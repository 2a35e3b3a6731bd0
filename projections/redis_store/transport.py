"""Send requests to Redis, Redis Cluster or Kvrocks, follow redirects, and report failures as Unavailable.

1. After any failure, including a cancellation, the connection is closed, so a late reply is never mistaken for the
   reply to another command.
2. Batch writes are not retried after a lost connection. The checkpoint shows whether they were applied.
3. After a timeout, a circuit breaker rejects requests to that node until it answers again (`circuit_breaker.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any, TypeVar

from redis.asyncio import BlockingConnectionPool
from redis.exceptions import (
    ClusterDownError,
    ReadOnlyError,
    RedisError,
)
from redis.exceptions import ConnectionError as LostConnection
from redis.exceptions import TimeoutError as ConnectTimeout

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.circuit_breaker import CircuitBreaker
from mnemolog.projections.redis_store.client import TIMEOUT_SECONDS, Client
from mnemolog.projections.redis_store.connections import (
    TcpConnection,
)
from mnemolog.projections.redis_store.link import Link, RedisCommand, Script, ScriptCall, SlotMovedError, explain_error

_T = TypeVar("_T")
RedisNode = str | bytes | int | BlockingConnectionPool
"""Identifies a node, either by one of its keys or by its pool."""
_KEYLESS = frozenset({"BGREWRITEAOF", "BGSAVE", "CONFIG", "INFO", "PING", "SCAN"})
"""Commands whose first argument is not a key. They are sent to the default (seed) node."""
_MAX_REDIRECTS = 5
"""The maximum number of cluster redirects to follow before giving up."""


class RedisTransport:
    """Sends requests to Redis and translates its errors."""

    def __init__(self, client: Client, timeout: float = TIMEOUT_SECONDS, *, confirms_server: bool = False) -> None:
        """Use the connections of `client`, and wait up to `timeout` seconds for Redis to answer.

        With `confirms_server`, an exchange fails like a lost connection if the server has been demoted or replaced
        since the connection was opened.
        """
        self._client = client
        self._confirms_server = confirms_server
        self._breakers: dict[BlockingConnectionPool, CircuitBreaker] = {}
        self._timeout = timeout

    @asynccontextmanager
    async def link(self, node: RedisNode | None = None) -> AsyncIterator[Link]:
        """Reserve a connection to a node, given by its pool or by one of its keys. Raises Unavailable."""
        pool = node if isinstance(node, BlockingConnectionPool) else self._client.pool(node)
        if breaker := self._breakers.get(pool):
            try:
                breaker.check()
            except Unavailable as error:
                self._client.failed(pool, error)  # Until a failover completes, other nodes still redirect to this one.
                raise

        try:
            with _translate_reset():
                connection = await pool.get_connection()  # type: ignore[no-untyped-call]
            try:
                with _translate_reset():
                    yield Link(connection, self._timeout, is_kvrocks=connection in self._client.kvrocks_connections)
                    if self._confirms_server:
                        async with asyncio.timeout(self._timeout):
                            await self._client.confirm_server(connection)
            except BaseException as error:
                await connection.disconnect(nowait=True)
                if isinstance(error, ClusterDownError | TimeoutError) and isinstance(connection, TcpConnection):
                    connection.avoid_address()
                if isinstance(error, ClusterDownError | LostConnection | ReadOnlyError | TimeoutError):
                    # Drop the idle connections too, since a restart or failover has made them unusable.
                    await pool.disconnect(inuse_connections=False)
                raise
            finally:
                await pool.release(connection)
        except (RedisError, OSError, TimeoutError) as error:
            self._client.failed(pool, error)
            if isinstance(error, TimeoutError | ConnectTimeout):
                breaker = CircuitBreaker(lambda: self._ask_owner(pool, lambda link: link.ask(("PING",))), self._timeout)
                self._breakers.setdefault(pool, breaker).open(str(explain_error(error)))
            raise explain_error(error) from error

    async def ask(self, *commands: RedisCommand) -> list[Any]:
        """Send idempotent commands to the node that has the first command's key, and return their replies."""
        node = commands[0][1] if commands and commands[0][0] not in _KEYLESS else None
        return await self._ask_owner(node, lambda link: link.ask(*commands))

    async def run(self, script: Script, keys: Sequence[str | bytes], *arguments: str | bytes | int) -> Any:
        """Run an idempotent script, with a retry if the connection was lost."""
        return await self._ask_owner(keys[0], lambda link: link.run(script, keys, *arguments))

    async def run_all(self, calls: Sequence[ScriptCall]) -> list[Any]:
        """Run idempotent scripts of one slot in a single round trip, with a retry if the connection was lost."""
        return await self._ask_owner(calls[0].keys[0], lambda link: link.run_all(calls))

    async def run_at(self, address: tuple[str, int] | None, exchange: Callable[[Link], Awaitable[_T]]) -> _T:
        """Run an idempotent request on the cluster node at `address`, or on the seed if that is None."""
        return await self._ask_owner(self._client.get_node_pool(*address) if address else None, exchange)

    async def _ask_owner(self, node: RedisNode | None, exchange: Callable[[Link], Awaitable[_T]]) -> _T:
        """Run a request on a node, following redirects.

        The request is retried once if the connection is lost, as after a restart, or if the node has lost its cluster.
        While a slot is moving, it can take more than one redirect to reach its owner.
        """
        redirects = 0
        has_retried = False
        while True:
            try:
                async with self.link(node) as link:
                    return await exchange(link)
            except SlotMovedError:
                redirects += 1
                if redirects > _MAX_REDIRECTS:
                    raise
            except Unavailable as error:
                if has_retried or not isinstance(error.__cause__, LostConnection | ClusterDownError):
                    raise
                has_retried = True

    @property
    def servers_met(self) -> int:
        """A counter that increases whenever an address turns out to point to a different server."""
        return self._client.servers_met

    def nodes(self, keys: Iterable[str]) -> Iterable[RedisNode]:
        """Return the nodes that own these keys. This relies on redirects learned from earlier requests."""
        return dict.fromkeys(map(self._client.pool, keys))

    async def close(self) -> None:
        """Close every connection."""
        for breaker in list(self._breakers.values()):
            await breaker.stop()
        await self._client.aclose(close_connection_pool=True)


@contextmanager
def _translate_reset() -> Iterator[None]:
    """Convert uvloop's RuntimeError for a reset connection into redis-py's ConnectionError."""
    try:
        yield
    except RuntimeError as error:
        if "the handler is closed" not in str(error):
            raise
        message = "the connection was reset"
        raise LostConnection(message) from error


_SCAN_STEP_KEYS = 500


async def scan_keys(wire: RedisTransport, prefix: str) -> AsyncIterator[list[bytes]]:
    """Yield pages of the keys with a prefix, which may include duplicates. Redis has to scan all keys for this."""
    cursor = b"0"
    pattern = _escape_pattern(prefix) + "*"
    while True:
        async with wire.link(prefix) as link:
            # A cluster node redirects EXISTS if the slot has moved, whereas SCAN would just find nothing.
            scan = ("SCAN", cursor, "MATCH", pattern, "COUNT", _SCAN_STEP_KEYS)
            _, (cursor, keys) = await link.ask(("EXISTS", prefix), scan)
        if keys:
            yield keys
        if cursor == b"0":
            return


async def scan_for_deletion(link: Link, prefix: str, spared: bytes = b"") -> AsyncIterator[list[bytes]]:
    """Yield pages of keys for the caller to delete. Pages may be empty.

    All of the node's keys that start with `prefix` are included, except `spared`.
    """
    cursor = b"0"
    pattern = _escape_pattern(prefix) + "*"
    may_have_skipped = False
    while True:
        ((cursor, keys),) = await link.ask(("SCAN", cursor, "MATCH", pattern, "COUNT", _SCAN_STEP_KEYS))
        yield [key for key in keys if key != spared]
        if cursor != b"0":
            # Kvrocks skips a key if the previous page's last key was deleted, so another pass is needed.
            may_have_skipped = link.is_kvrocks
        elif may_have_skipped:
            may_have_skipped = False
        else:
            return


def _escape_pattern(text: str) -> str:
    return "".join(f"\\{letter}" if letter in "*?[]^\\" else letter for letter in text)
