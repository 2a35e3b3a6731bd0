"""Broker connections that detect errors which aiokafka overlooks, and send no records after they were closed.

`kafka_patches` makes every client use them.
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
    """Close a client's connections for good. Its tasks would otherwise connect again, and send what they hold."""
    _silenced.add(client)
    for connection in list(client._conns.values()):  # noqa: SLF001 -- its `close` waits for a task first
        connection.close(CloseReason.SHUTDOWN)


async def open_connection(host: str, port: int, **options: Any) -> AIOKafkaConnection:
    """Connect to a broker, in place of aiokafka's `create_conn`."""
    # A client passes `on_close` for each connection that it keeps.
    connection = (_KeptConnection if "on_close" in options else _BootstrapConnection)(host, port, **options)
    await connection.connect()
    return connection


class _Connection(AIOKafkaConnection):  # type: ignore[misc]  # aiokafka has no types
    """A connection that does not write after a reset. uvloop would raise RuntimeError, which ends a client for good."""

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
    """The connection on which a starting client asks for the brokers."""

    async def send(self, request: object, **options: Any) -> Any:
        try:
            response = await super().send(request, **options)
        except asyncio.CancelledError:
            self.close()  # The client does not know of this connection, so its `stop` would leave it open.
            raise
        if getattr(response, "brokers", None) == []:  # The client would start, and then fail an assertion.
            message = "no broker is ready; check that Kafka is running and reachable"
            raise KafkaConnectionError(message)
        return response


class _KeptConnection(_Connection):
    """A connection of a client that has started.

    After an ordinary close, the kernel goes on sending a socket's bytes for minutes. So a connection with unanswered
    records is reset instead, also if the process is killed.
    """

    _has_produced = False

    def send(self, request: object, **options: Any) -> Any:
        """Write the request at once, as aiokafka's own `send` does, and return an awaitable for the response."""
        # The callback is a bound method of the client, which a connection has no other way to reach.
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
            with suppress(OSError):  # The connection is lost already.
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))


async def _require_offsets(pending: Awaitable[Any]) -> Any:
    """Await an offset response and raise its top-level error, such as a coordinator that is still loading the group.

    The clients only look at the errors of partitions, and such a response has no partitions. They would report that
    nothing was ever committed, and a router would forward its whole inbox again.
    """
    response = await pending
    if code := getattr(response, "error_code", 0):
        raise for_code(code)
    return response
