"""The port to the language model that the chat route forwards requests to."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Protocol

from mnemolog.domain.values.errors import MnemologError


class ModelFailure(MnemologError):
    """The model is unreachable, interrupted its response, or exceeded a limit. The message is safe to show and log."""


class ModelResponse(Protocol):
    """A model's response, with an unread body. The body never contains the model's API key."""

    @property
    def status(self) -> int:
        """The HTTP status."""
        ...

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers that the caller may see, with lowercase names."""
        ...

    def iterate_body(self) -> AsyncIterator[bytes]:
        """Yield the body as it arrives, in whole lines except possibly the last chunk. Raises ModelFailure."""
        ...

    async def close(self) -> None:
        """Release the connection. If the body is unfinished, close the connection, so that the model stops."""
        ...


class ChatModel(Protocol):
    """An OpenAI-compatible model, using the URL and API key configured by the operator."""

    async def send(self, route: str, body: bytes | None) -> ModelResponse:
        """POST a body to a route such as `chat/completions`, or GET it if `body` is None. Raises ModelFailure."""
        ...
