"""The chat route's dependencies: the model and the metrics."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal, Protocol

from mnemolog.domain.ports.chat import ChatModel
from mnemolog.gateway.openai.cache_watch import CacheWatch

ChatResult = Literal["answered", "not-stored", "caller-left", "model-refused", "model-failed", "refused", "failed"]
"""How a request ended. The results `not-stored`, `refused` and `failed` are caused by mnemolog."""


class ChatMetrics(Protocol):
    """Records metrics for chat requests."""

    def record_chat(self, result: str, added_seconds: float) -> None:
        """Record how a request ended, and mnemolog's overhead before and after the model call."""
        ...

    def record_cache_marking(self, result: str) -> None:
        """Record whether a cache breakpoint was added to a request's history."""
        ...


@dataclass(frozen=True, slots=True)
class Chat:
    """The chat route's language model and metrics."""

    model: ChatModel
    metrics: ChatMetrics
    cache_watch: CacheWatch = field(default_factory=CacheWatch)
