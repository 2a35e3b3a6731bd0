"""The port to the language model that the chat route forwards requests to."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Protocol

from mnemolog.domain.values.errors import MnemologError


class ModelFailure(MnemologError):
    """The model cannot be reached, has broken off, or has passed a limit. The message is safe to show and to log."""


class ModelResponse(Protocol):
    """The beginning of a model's response. The body never contains the model's key."""

    @property
    def status(self) -> int:
        """The HTTP status."""
        ...

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers that the caller may see, by their names in lower case."""
        ...

    def iterate_body(self) -> AsyncIterator[bytes]:
        """Yield the body as it arrives, in whole lines but for its end. Raises ModelFailure."""
        ...

    async def close(self) -> None:
        """Release the connection. If the body is unfinished, close it, so that the model stops writing."""
        ...


class ChatModel(Protocol):
    """A model with OpenAI's protocol, at the address and with the key that the operator has set."""

    async def send(self, route: str, body: bytes | None) -> ModelResponse:
        """Post a body to a route such as `chat/completions`, or without a body get the route. Raises ModelFailure."""
        ...
