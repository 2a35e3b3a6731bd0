"""Broker connections that detect errors which aiokafka overlooks. `kafka_patches` makes every client use them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any

from aiokafka.conn import AIOKafkaConnection
from aiokafka.errors import KafkaConnectionError, for_code
from aiokafka.protocol.commit import OffsetFetchRequest


async def open_connection(host: str, port: int, **options: Any) -> AIOKafkaConnection:
    """Connect to a broker, in place of aiokafka's `create_conn`."""
    # A client passes `on_close` for each connection that it keeps.
    connection = (_KeptConnection if "on_close" in options else _BootstrapConnection)(host, port, **options)
    await connection.connect()
    return connection


class _BootstrapConnection(AIOKafkaConnection):  # type: ignore[misc]  # aiokafka has no types
    """The connection on which a starting client asks for the brokers."""

    async def send(self, request: object, **options: Any) -> Any:
        try:
            response = await super().send(request, **options)
        except asyncio.CancelledError:
            self.close()  # The client does not know of this connection, so its `stop` would leave it open.
            raise
        if getattr(response, "brokers", None) == []:  # The client would start, and then fail an assertion.
            message = "the cluster has no broker that is ready; check that Kafka is running and reachable"
            raise KafkaConnectionError(message)
        return response


class _KeptConnection(AIOKafkaConnection):  # type: ignore[misc]  # aiokafka has no types
    """A connection of a client that has started."""

    def send(self, request: object, **options: Any) -> Any:
        pending = super().send(request, **options)
        return _require_offsets(pending) if isinstance(request, OffsetFetchRequest) else pending


async def _require_offsets(pending: Awaitable[Any]) -> Any:
    """Await an offset response and raise its top-level error, such as a coordinator that is still loading the group.

    The clients only look at the errors of partitions, and such a response has no partitions. They would report that
    nothing was ever committed, and a router would forward its whole inbox again.
    """
    response = await pending
    if code := getattr(response, "error_code", 0):
        raise for_code(code)
    return response
