"""See what a model really gets, after all middleware that stands later in the list has changed the request."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from uuid import UUID

from langchain.agents.middleware.types import ModelResponse
from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import BaseMessage
from langchain_core.outputs import ChatGeneration, LLMResult
from langchain_core.tracers.context import register_configure_hook

from mnemolog.client import MnemologError
from mnemolog.integrations._shared import run_blocking
from mnemolog.integrations.langchain.prompts import Prompt

_observer: ContextVar[BaseCallbackHandler | None] = ContextVar("mnemolog_model_calls", default=None)
register_configure_hook(_observer, inheritable=True)


class ModelCalls(BaseCallbackHandler):
    """The calls of models within one step of an agent. A guard may ask a model of its own, and then refuse the step."""

    run_inline = True

    def __init__(
        self, prompt: Prompt, store_question: Callable[[list[BaseMessage]], Coroutine[Any, Any, None]]
    ) -> None:
        """`store_question` runs before the agent's model answers, so that an erasure meanwhile finds the question."""
        self._prompt = prompt
        self._store_question = store_question
        self._requests: dict[UUID, tuple[list[BaseMessage], bool]] = {}
        self._answered: list[tuple[list[BaseMessage], bool, BaseMessage]] = []

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Have the calls within the block reported."""
        token = _observer.set(self)
        try:
            yield
        finally:
            _observer.reset(token)

    def on_chat_model_start(self, serialized: Any, messages: list[list[BaseMessage]], **details: Any) -> Any:
        """Note a request."""
        run_blocking(self._begin(serialized, messages[0], details))

    def on_llm_end(self, response: LLMResult, *, run_id: UUID, **_details: Any) -> None:
        """Note its reply."""
        generation = next((generation for choices in response.generations for generation in choices), None)
        if run_id in self._requests and isinstance(generation, ChatGeneration):
            self._answered.append((*self._requests[run_id], generation.message))

    def find_request(self, response: ModelResponse[Any]) -> list[BaseMessage] | None:
        """Return the request that a response answers; None if middleware has written the response without the model."""
        reply_ids = {message.id for message in response.result} - {None}
        requests = [request for request, _, reply in self._answered if reply.id in reply_ids]
        requests = requests or [request for request, is_agents, _ in self._answered if is_agents]
        return requests[-1] if requests else None

    async def _begin(self, serialized: Any, messages: list[BaseMessage], details: dict[str, Any]) -> None:
        # Nothing public tells two models of one class apart. Without this attribute, the reply's id decides later.
        is_own_model = serialized is getattr(self._prompt.request.model, "_serialized", None)
        is_internal = "lc_source" in (details.get("metadata") or {})
        is_agents = is_own_model and not is_internal and self._prompt.is_continued_by(messages)
        self._requests[details["run_id"]] = (messages, is_agents)
        if is_agents:
            with suppress(
                MnemologError
            ):  # It is tried again after the call, where it cannot pass for the model's error.
                await self._store_question(messages)


class AsyncModelCalls(ModelCalls):
    """Like `ModelCalls`, without blocking the event loop."""

    async def on_chat_model_start(self, serialized: Any, messages: list[list[BaseMessage]], **details: Any) -> None:
        """Note a request."""
        await self._begin(serialized, messages[0], details)
