"""The interface behind a publisher. It is implemented for Kafka, for HTTP, and in the runtime for a data folder."""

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
        """Wait until all commands are stored or given up; return those given up since the last flush."""
        ...

    def listen(self, receipts: Sequence[Receipt], deadline: float) -> None:
        """Receive outcomes until all these receipts have theirs, or until the monotonic `deadline`."""
        ...

    def close(self) -> None:
        """Flush, then close all connections."""
        ...


def can_buffer(transport: Transport, prepared: PreparedCommand) -> bool:
    """Return whether `send` would return without waiting. A transport says so with an optional method of this name."""
    method = getattr(transport, "can_buffer", None)
    return method is not None and method(prepared)
