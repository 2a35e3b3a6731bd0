"""The transport interface behind a publisher, with implementations for Kafka, HTTP and embedded mode."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from mnemolog.producers.prepared_commands import PreparedCommand
from mnemolog.producers.receipt import Receipt


class Transport(Protocol):
    """Sends commands and receives outcomes. Thread-safe."""

    def send(self, prepared: PreparedCommand, /) -> Receipt:
        """Start sending a command, without waiting for the answer. Blocks while too many are in transit.

        Raises TooLarge, Invalid or Unavailable. Later errors are raised by the receipt and by `flush`.
        """
        ...

    def flush(self) -> Sequence[Receipt]:
        """Wait until all commands are stored or have failed, and return the failures since the last flush."""
        ...

    def listen(self, receipts: Sequence[Receipt], deadline: float) -> None:
        """Receive outcomes until every receipt has one, or until the monotonic `deadline`."""
        ...

    def close(self) -> None:
        """Flush, then close all connections."""
        ...


def hurry(transport: Transport) -> None:
    """Make a transport send its buffered commands now.

    This does nothing unless the transport has a `hurry` method, which it needs only if it can delay commands for long.
    """
    if method := getattr(transport, "hurry", None):
        method()


def can_buffer(transport: Transport, prepared: PreparedCommand) -> bool:
    """Return whether `send` would return immediately. Transports may implement `can_buffer` to report this."""
    method = getattr(transport, "can_buffer", None)
    return method is not None and method(prepared)
