"""Observe the request that a model actually receives, after all later middleware has changed it."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import CodeType
from typing import Any, NamedTuple
from uuid import UUID

from langchain.agents import create_agent
from langchain.agents.middleware.types import ModelResponse
from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import LC_ID_PREFIX, BaseMessage
from langchain_core.outputs import ChatGeneration, LLMResult
from langchain_core.tracers.context import register_configure_hook

from mnemolog.client import MnemologError
from mnemolog.integrations._shared import run_blocking
from mnemolog.integrations.langchain.caching import choose_cache_control, count_breakpoints
from mnemolog.integrations.langchain.prompts import Prompt

_HANDLER_NAME = "_execute_model"
"""The name prefix of the innermost handlers of `create_agent`. They are private to LangChain."""
_observer: ContextVar[BaseCallbackHandler | None] = ContextVar("mnemolog_model_calls", default=None)
register_configure_hook(_observer, inheritable=True)
_agent_chain: ContextVar[UUID | None] = ContextVar("mnemolog_agent_chain", default=None)
"""The id of the chain that the agent started.

Models with fallbacks run in separate tasks, where neither the call stack nor the parent run id identifies the agent.
"""


class _AnsweredCall(NamedTuple):
    request: list[BaseMessage]
    is_agents: bool
    reply: BaseMessage


class ModelCalls(BaseCallbackHandler):
    """Records the model calls in one agent step. There may be several, since a guard can call its own model."""

    run_inline = True

    def __init__(self, prompt: Prompt, store: Callable[[list[BaseMessage]], Coroutine[Any, Any, None]]) -> None:
        """`store` saves the question before the model answers, so that a concurrent erasure can find it."""
        self._prompt = prompt
        self._store = store
        self._is_agents: dict[UUID | None, bool] = {}
        """Whether each chain or model call came from the agent rather than from middleware, by run id."""
        self._requests: dict[UUID, list[BaseMessage]] = {}
        self._answered: list[_AnsweredCall] = []
        self._has_agents_reply = False
        """Whether one of the agent's chains has ended, even if it reported no model call."""
        self.cache_control: Any = None
        """The cache breakpoint requested by the agent's last request."""

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Receive LangChain's callbacks for calls made inside the `with` block."""
        token = _observer.set(self)
        try:
            yield
        finally:
            _observer.reset(token)

    def on_chain_start(self, *_arguments: Any, **details: Any) -> None:
        """Record whether a chain was started by the agent or by middleware.

        For example, the agent may call a model with fallbacks, and a guard may call another agent.
        """
        if self._record_caller(details) and _agent_chain.get() not in self._is_agents:
            _agent_chain.set(details["run_id"])

    def on_chain_end(self, *_arguments: Any, run_id: UUID, **_details: Any) -> None:
        """Stop attributing calls to the chain."""
        self._has_agents_reply |= self._is_agents.pop(run_id, False)

    def on_chain_error(self, *_arguments: Any, run_id: UUID, **_details: Any) -> None:
        """Stop attributing calls to the chain."""
        self._is_agents.pop(run_id, None)

    def on_chat_model_start(
        self,
        serialized: Any,  # noqa: ARG002 -- LangChain's name
        messages: list[list[BaseMessage]],
        **details: Any,
    ) -> Any:
        """Record a request, and store its messages if it is the agent's own."""
        if self._record_request(messages[0], details):
            run_blocking(self._try_storing(messages[0]))

    def on_llm_end(self, response: LLMResult, *, run_id: UUID, **_details: Any) -> None:
        """Record the reply to a request."""
        generation = next((generation for choices in response.generations for generation in choices), None)
        if run_id in self._requests and isinstance(generation, ChatGeneration):
            self._answered.append(_AnsweredCall(self._requests[run_id], self._is_agents[run_id], generation.message))

    def find_request(self, response: ModelResponse[Any]) -> list[BaseMessage] | None:
        """Return the request that produced a response, or None if middleware responded without the model."""
        reply_ids = {message.id for message in response.result} - {None}
        for call in reversed(self._answered):
            if call.reply.id not in reply_ids:
                continue
            # Only accept a call made by middleware if it sent our request unchanged. Otherwise the reply may be a
            # guard's refusal.
            if call.is_agents or not can_see_caller() or self._prompt.is_unchanged_in(call.request):
                return call.request
        return next((call.request for call in reversed(self._answered) if call.is_agents), None)

    def has_missed_call(self, response: ModelResponse[Any]) -> bool:
        """Return whether a response with no recorded request may be a model's answer rather than a guard's refusal."""
        reply_ids = {call.reply.id for call in self._answered}
        return self._has_agents_reply or any(
            message.id in reply_ids or _is_written_by_model(message) for message in response.result
        )

    def _record_request(self, messages: list[BaseMessage], details: dict[str, Any]) -> bool:
        self._requests[details["run_id"]] = messages
        is_agents = self._record_caller(details)
        if is_agents or not can_see_caller():
            other_breakpoints = count_breakpoints(messages) - self._prompt.added_breakpoints
            self.cache_control = choose_cache_control(details.get("invocation_params") or {}, other_breakpoints)
        return is_agents

    def _record_caller(self, details: dict[str, Any]) -> bool:
        """Record and return whether a new call was made by the agent itself.

        A call in a chain inherits the chain's owner.
        """
        is_agents = self._is_agents.get(details.get("parent_run_id"), self._is_agents.get(_agent_chain.get()))
        self._is_agents[details["run_id"]] = _is_called_by_agent() if is_agents is None else is_agents
        return self._is_agents[details["run_id"]]

    async def _try_storing(self, messages: list[BaseMessage]) -> None:
        # Ignore errors here, where they would look like model errors. We retry after the call.
        with suppress(MnemologError):
            await self._store(messages)


class AsyncModelCalls(ModelCalls):
    """Like `ModelCalls`, without blocking the event loop."""

    async def on_chat_model_start(
        self,
        serialized: Any,  # noqa: ARG002 -- LangChain's name
        messages: list[list[BaseMessage]],
        **details: Any,
    ) -> None:
        """Record a request, and store its messages if it is the agent's own."""
        if self._record_request(messages[0], details):
            await self._try_storing(messages[0])


def can_see_caller() -> bool:
    """Return whether this LangChain release still has the handler that we use to identify the agent's calls."""
    constants = inspect.unwrap(create_agent).__code__.co_consts
    return any(isinstance(code, CodeType) and code.co_name.startswith(_HANDLER_NAME) for code in constants)


def _is_written_by_model(message: BaseMessage) -> bool:
    """Return whether a message has provider metadata, or an id that LangChain generated for a model reply."""
    return bool(message.response_metadata) or (message.id or "").startswith(LC_ID_PREFIX)


def _is_called_by_agent() -> bool:
    """Return whether the innermost `create_agent` handler is on the stack, meaning that all middleware has run.

    A guard can send the same messages to the same model, and LangChain offers no other way to distinguish the calls.
    """
    frame = inspect.currentframe()
    while frame:
        is_in_factory = frame.f_globals.get("__name__") == create_agent.__module__
        if is_in_factory and frame.f_code.co_name.startswith(_HANDLER_NAME):
            return True
        frame = frame.f_back
    return False
