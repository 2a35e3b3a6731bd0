"""Broker connections that detect errors aiokafka misses, and never send records after being closed.

`patches.py` makes every client use them.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from aiokafka.client import AIOKafkaClient
from aiokafka.conn import AIOKafkaConnection, CloseReason
from aiokafka.errors import KafkaConnectionError, for_code
from aiokafka.protocol.commit import OffsetFetchRequest
from aiokafka.protocol.produce import ProduceRequest

_silenced: WeakSet[AIOKafkaClient] = WeakSet()


def silence_client(client: AIOKafkaClient) -> None:
    """Permanently close a client's connections. Otherwise its tasks would reconnect and send buffered records."""
    _silenced.add(client)
    for connection in list(client._conns.values()):  # noqa: SLF001 -- its `close` waits for a task first
        connection.close(CloseReason.SHUTDOWN)


async def open_connection(host: str, port: int, **options: Any) -> AIOKafkaConnection:
    """Connect to a broker, in place of aiokafka's `create_conn`."""
    # Clients pass `on_close` only for long-lived connections.
    connection = (_KeptConnection if "on_close" in options else _BootstrapConnection)(host, port, **options)
    await connection.connect()
    return connection


class _Connection(AIOKafkaConnection):  # type: ignore[misc]  # aiokafka has no types
    """A connection that never writes after a reset, because uvloop's RuntimeError would kill the client."""

    def send(self, request: object, **options: Any) -> Any:
        self._close_if_lost()
        return super().send(request, **options)

    def _send_sasl_token(self, *arguments: Any, **options: Any) -> Any:
        self._close_if_lost()
        return super()._send_sasl_token(*arguments, **options)

    def _close_if_lost(self) -> None:
        if self._writer and self._writer.is_closing():
            self.close(CloseReason.CONNECTION_BROKEN)


class _BootstrapConnection(_Connection):
    """The connection that a client uses to discover brokers at startup."""

    async def send(self, request: object, **options: Any) -> Any:
        try:
            response = await super().send(request, **options)
        except asyncio.CancelledError:
            self.close()  # The client does not track this connection, so `stop` would leave it open.
            raise
        # Reject an empty broker list, which would later trigger an assertion in aiokafka.
        if getattr(response, "brokers", None) == []:
            message = "no broker is ready; check that Kafka is running and reachable"
            raise KafkaConnectionError(message)
        return response


class _KeptConnection(_Connection):
    """A long-lived connection, used once the client has started.

    After a normal close, the kernel can keep sending buffered data for minutes. A connection with unacknowledged
    records is therefore reset instead, even if the process is killed.
    """

    _has_produced = False

    def send(self, request: object, **options: Any) -> Any:
        """Write the request at once, as aiokafka's own `send` does, and return an awaitable for the response."""
        # The connection has no reference to its client, so get it from the bound `on_close` callback.
        if getattr(self._on_close_cb, "__self__", None) in _silenced:
            message = "the client is closed"
            raise KafkaConnectionError(message)

        if isinstance(request, ProduceRequest) and self._writer and not self._has_produced:
            self._has_produced = True
            self._set_reset_on_close(enabled=True)

        pending = super().send(request, **options)
        return _require_offsets(pending) if isinstance(request, OffsetFetchRequest) else pending

    def close(self, reason: object = None, exc: BaseException | None = None) -> Any:
        if self._has_produced and self._writer:
            if self._requests:
                self._writer.transport.abort()
            else:
                self._set_reset_on_close(enabled=False)
        return super().close(reason, exc)

    def _set_reset_on_close(self, *, enabled: bool) -> None:
        if self._writer.is_closing():
            return
        if sock := self._writer.get_extra_info("socket"):
            with suppress(OSError):  # The socket may already be closed.
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))


async def _require_offsets(pending: Awaitable[Any]) -> Any:
    """Await an offset response and raise its top-level error, if any.

    For example, the coordinator may still be loading the group.

    The clients only look at the errors of partitions, and such a response has no partitions. They would report that
    nothing was ever committed, and a router would forward its whole inbox again.
    """
    response = await pending
    if code := getattr(response, "error_code", 0):
        raise for_code(code)
    return response
