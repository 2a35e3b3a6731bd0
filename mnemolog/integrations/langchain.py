"""A middleware for LangChain's `create_agent`: it stores each chat, and gives the model what fits the question.

    from langchain.agents import create_agent
    from mnemolog.integrations.langchain import MnemologMiddleware

    agent = create_agent(model, middleware=[MnemologMiddleware("./memory", user="ann")])

1. The question is stored as the model gets it, and the answer as the run returns it, so other middleware can redact
   both. Calls of tools are not stored.
2. The context goes into the model's request only. The graph's state keeps ids, so no checkpoint has recalled text.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated, Any, Final, NotRequired, TypedDict, Unpack, cast

from langchain.agents.middleware.types import (
    AgentMiddleware,
    AgentState,
    ExtendedModelResponse,
    ModelRequest,
    ModelResponse,
    PrivateStateAttr,
)
from langchain_core.messages import AIMessage, HumanMessage, SystemMessage, ToolMessage
from langgraph.config import get_config
from langgraph.runtime import Runtime
from langgraph.types import Command

from mnemolog.client import AsyncMemory, Context, Memory, NotFound, turns
from mnemolog.client.requests import Name, format_name
from mnemolog.integrations._recall import ContextOptions, check_options, join_instructions, merge_given
from mnemolog.integrations._shared import open_memory, repair_text, run_blocking

_STATE_KEY: Final = "mnemolog_turn"


class _OpenTurn(TypedDict):
    """`question` is the id of the stored question; None if the run has none."""

    conversation: str
    user: str
    question: str | None
    given: list[dict[str, Any]]


class _State(AgentState[Any]):
    mnemolog_turn: NotRequired[Annotated[_OpenTurn | None, PrivateStateAttr]]


class MnemologMiddleware(AgentMiddleware[_State, Any]):
    """Gives an agent its earlier chats and memories, from a folder or a server."""

    state_schema = _State

    def __init__(
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        user: Name | Callable[[Runtime[Any]], Name],
        token: str | None = None,
        agent: str = "assistant",
        **options: Unpack[ContextOptions],
    ) -> None:
        """`user` is the person, or a function that finds the person in a run's `Runtime`.

        The conversation is the run's `thread_id`. `options`, such as `budget`, are those of `Memory.context`.

        `memory` is a folder, a server's URL, or a `Memory` or `AsyncMemory` that the caller closes. Its default is in
        MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the errors of `AsyncMemory`.
        """
        self._options = check_options(options)
        self._memory, self._owns_memory = open_memory(memory, token)
        self._user = user
        self._agent = agent

    def before_agent(self, state: _State, runtime: Runtime[Any]) -> dict[str, Any]:  # noqa: ARG002
        """Drop the turn of a run that has failed. A run that resumes after an interrupt keeps its turn."""
        return {_STATE_KEY: None}

    def wrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], ModelResponse[Any]]
    ) -> ExtendedModelResponse[Any]:
        """Call the model with the context."""
        request, update = run_blocking(self._recall(request, self._find_turn(request)))
        return ExtendedModelResponse(handler(request), update)

    async def awrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], Awaitable[ModelResponse[Any]]]
    ) -> ExtendedModelResponse[Any]:
        """Call the model with the context."""
        request, update = await self._recall(request, self._find_turn(request))
        return ExtendedModelResponse(await handler(request), update)

    def after_agent(self, state: _State, runtime: Runtime[Any]) -> None:
        """Store the answer with what it was given."""
        run_blocking(self.aafter_agent(state, runtime))

    async def aafter_agent(self, state: _State, runtime: Runtime[Any]) -> None:  # noqa: ARG002
        """Store the answer with what it was given. A run with structured output ends with a tool's message."""
        turn = state.get(_STATE_KEY)
        if not turn or not turn["question"] or not isinstance(answer := state["messages"][-1], AIMessage | ToolMessage):
            return
        address = {"name": turn["conversation"], "user": turn["user"], "agent": self._agent}
        key = _make_key(turn["question"], answer.id)
        texts = dict.fromkeys(source["id"] for source in turn["given"])  # The state must not keep their texts.
        with suppress(NotFound):  # The question was erased meanwhile, and its answer must not bring it back.
            await self._memory.send(
                turns.answer(turn["question"], repair_text(answer.text), turn["given"], key, texts=texts, **address)
            )

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    def _find_turn(self, request: ModelRequest[Any]) -> _OpenTurn:
        """Return the run's turn, or a new one. Without a thread, a chat is known by the id of its first message."""
        if turn := cast("_State", request.state).get(_STATE_KEY):
            return turn.copy()
        thread = get_config().get("configurable", {}).get("thread_id")
        first_message_id = next((message.id for message in request.state["messages"]), "chat")
        user = self._user(request.runtime) if callable(self._user) else self._user
        conversation = format_name("thread_id", first_message_id if thread is None else thread)
        return _OpenTurn(conversation=conversation, user=format_name("user", user), question=None, given=[])

    async def _recall(self, request: ModelRequest[Any], turn: _OpenTurn) -> tuple[ModelRequest[Any], Command[Any]]:
        """Return the request with the context, and the update of the state."""
        context = await self._get_context(request.messages, turn, is_first_call=not request.state.get(_STATE_KEY))
        if context is not None and context.text:
            turn["given"] = merge_given(turn["given"], context.items)
            request = request.override(system_message=_add_context(request.system_message, context.text))
        return request, Command(update={_STATE_KEY: turn})

    async def _get_context(self, messages: list[Any], turn: _OpenTurn, *, is_first_call: bool) -> Context | None:
        """Get the context of the last question. The first call of a run stores the question, and notes it in `turn`."""
        spoken = [message for message in messages if _is_spoken(message)]
        question = next((message for message in reversed(spoken) if isinstance(message, HumanMessage)), None)
        if question is None:
            return None
        conversation = self._memory.conversation(turn["conversation"], user=turn["user"], agent=self._agent)
        prompt_message_count = min(len(spoken), turns.MOST_RECENT)
        if is_first_call and question is spoken[-1]:
            content = repair_text(question.content) if isinstance(question.content, str) else question.content
            key = _make_key(turn["user"], self._agent, conversation.name, question.id, question.text)
            with suppress(NotFound):  # The run is repeated, and its question has been erased.
                begun_turn = await conversation.begin_turn(
                    content, recent=prompt_message_count - 1, idempotency_key=key, **self._options
                )
                turn["question"] = begun_turn.question.id
                return begun_turn.context
        query = repair_text(question.text).strip() or "[message]"
        return await conversation.context(query, skip_last=prompt_message_count, **self._options)


def _is_spoken(message: object) -> bool:
    """Tell whether a message is a question or a final answer, the two kinds that are stored."""
    if isinstance(message, HumanMessage):
        return bool(message.content.strip() if isinstance(message.content, str) else message.content)
    return isinstance(message, AIMessage) and not message.tool_calls


def _add_context(system: SystemMessage | None, context: str) -> SystemMessage:
    """Some providers take only one system message. Its blocks stay as they are, as they may mark a cache."""
    if system is None:
        return SystemMessage(context)
    if isinstance(system.content, str):
        return system.model_copy(update={"content": join_instructions(system.content, context)})
    return system.model_copy(update={"content": [*system.content, {"type": "text", "text": context}]})


def _make_key(*parts: str | None) -> str:
    return hashlib.sha256(json.dumps(["langchain", *parts]).encode()).hexdigest()
