"""The middleware, and what it keeps in the graph's state."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, NotRequired, TypedDict, Unpack, cast
from weakref import WeakValueDictionary

from langchain.agents.middleware.types import (
    AgentMiddleware,
    AgentState,
    ExtendedModelResponse,
    ModelRequest,
    ModelResponse,
    PrivateStateAttr,
)
from langchain_core.messages import AIMessage, BaseMessage, HumanMessage, ToolMessage
from langgraph.config import get_config
from langgraph.runtime import Runtime
from langgraph.types import Command
from pydantic_core import to_json

from mnemolog.client import AsyncMemory, Memory, MnemologError, NotFound, turns
from mnemolog.client.requests import Name, format_name
from mnemolog.integrations._prompts import SteadyContext, find_given
from mnemolog.integrations._recall import ContextOptions, check_options, merge_given
from mnemolog.integrations._shared import open_memory, repair_text, run_blocking
from mnemolog.integrations.langchain.model_calls import AsyncModelCalls, ModelCalls
from mnemolog.integrations.langchain.prompts import Prompt, find_question, is_question, is_spoken
from mnemolog.integrations.langchain.runs import Finish, Run, find_graph_run, tracker

_STATE_KEY: Final = "mnemolog_turn"
_instances: WeakValueDictionary[int, MnemologMiddleware] = WeakValueDictionary()


class _OpenTurn(TypedDict):
    """`question` is the id of the stored question; None if the run has none. Older checkpoints lack the later keys."""

    conversation: str
    user: str
    question: str | None
    given: list[dict[str, Any]]
    message_id: NotRequired[str | None]
    """LangChain's id of the question."""
    must_store_question: NotRequired[bool]
    is_answered: NotRequired[bool]
    """The model's last reply was final. Otherwise, the run's last message is LangChain's or a tool's."""
    digest: NotRequired[str | None]
    stale_steps: NotRequired[int]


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
        _instances[id(self)] = self

    def before_agent(self, state: _State, runtime: Runtime[Any]) -> dict[str, Any]:  # noqa: ARG002
        """Drop the turn of a run that has failed. A run that resumes after an interrupt keeps its turn."""
        if run := find_graph_run():
            run.chat = list(state["messages"])
        return {_STATE_KEY: None}

    def wrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], ModelResponse[Any]]
    ) -> ExtendedModelResponse[Any]:
        """Call the model with the context, and note what it got."""
        run = find_graph_run() or Run()
        turn = self._find_turn(request, run)
        if (prompt := run_blocking(self._recall(request, turn, run))) is None:
            return ExtendedModelResponse(handler(request))
        calls = ModelCalls(prompt, partial(self._store_question, turn, prompt))
        with calls.observe():
            response = handler(prompt.request)
        return run_blocking(self._record(turn, run, prompt, calls, response))

    async def awrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], Awaitable[ModelResponse[Any]]]
    ) -> ExtendedModelResponse[Any]:
        """Call the model with the context, and note what it got."""
        run = find_graph_run() or Run()
        turn = self._find_turn(request, run)
        if (prompt := await self._recall(request, turn, run)) is None:
            return ExtendedModelResponse(await handler(request))
        calls = AsyncModelCalls(prompt, partial(self._store_question, turn, prompt))
        with calls.observe():
            response = await handler(prompt.request)
        return await self._record(turn, run, prompt, calls, response)

    def after_agent(self, state: _State, runtime: Runtime[Any]) -> None:
        """Have the answer stored once the run has returned it."""
        run_blocking(self.aafter_agent(state, runtime))  # The coroutine inherits the node's context variables.

    async def aafter_agent(self, state: _State, runtime: Runtime[Any]) -> None:  # noqa: ARG002
        """Have the answer stored once the run has returned it."""
        if turn := state.get(_STATE_KEY):
            if run := find_graph_run():
                tracker.finishes[run] = partial(self._store_answer, turn)
            else:
                await self._store_answer(turn, Run(), state)

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        _instances.pop(id(self), None)
        if self._owns_memory:
            await self._memory.close()

    def _find_turn(self, request: ModelRequest[Any], run: Run) -> _OpenTurn:
        """Return the run's turn, or a new one. Without a thread, a chat is known by the id of its first message."""
        chat = request.state["messages"]
        first_chat = run.chat if any(map(is_question, run.chat)) else chat
        question = next(filter(is_question, reversed(first_chat)), None)
        is_new = question is next(filter(is_spoken, reversed(first_chat)), None)
        place = find_question(chat, question, first_chat) if question else None
        message_id = None if place is None else chat[place].id
        if turn := cast("_State", request.state).get(_STATE_KEY):
            return {"message_id": message_id, **turn}
        thread = get_config().get("configurable", {}).get("thread_id")
        first_message_id = next((message.id for message in chat), "chat")
        user = self._user(request.runtime) if callable(self._user) else self._user
        return _OpenTurn(
            conversation=format_name("thread_id", first_message_id if thread is None else thread),
            user=format_name("user", user),
            question=None,
            given=[],
            message_id=message_id,
            # An agent within a tool has its task from a model.
            must_store_question=is_new and not run.is_in_tool,
        )

    async def _recall(self, request: ModelRequest[Any], turn: _OpenTurn, run: Run) -> Prompt | None:
        """Return the request with the context, or None if it has no message from the person's side."""
        messages = request.messages
        chat = request.state["messages"]
        question = next((message for message in chat if message.id == turn.get("message_id")), None)
        place = find_question(messages, question, chat) if question else None
        if place is None:  # A summary has replaced the question, or a guard has dropped it.
            turn["must_store_question"] = False
            places = [place for place, message in enumerate(messages) if isinstance(message, HumanMessage)]
            if not places:
                return None
            place = places[-1]
        stored_count = sum(map(is_spoken, messages)) - turn.get("must_store_question", False)
        conversation = self._memory.conversation(turn["conversation"], user=turn["user"], agent=self._agent)
        query = repair_text(messages[place].text).strip() or "[message]"
        skip_last = min(max(stored_count, 0), turns.MOST_RECENT)
        fresh = await conversation.context(query, skip_last=skip_last, **self._options)
        steady = SteadyContext(run.context, turn.get("digest"), turn.get("stale_steps", 0))
        run.context = steady.renew(fresh, len(messages) - place - 1)
        turn["digest"] = steady.digest
        turn["stale_steps"] = steady.stale_steps
        return Prompt.build(request, place, run.context, steady.stale_steps)

    async def _store_question(self, turn: _OpenTurn, prompt: Prompt, messages: list[BaseMessage]) -> None:
        """Store the run's question as the model's request has it, unless that is done."""
        if not turn.get("must_store_question"):
            return
        if is_question(prompt.question) and (content := prompt.extract_question(messages)):
            conversation = self._memory.conversation(turn["conversation"], user=turn["user"], agent=self._agent)
            key = _make_key(
                turn["user"], self._agent, conversation.name, turn["message_id"], HumanMessage(content).text
            )
            with suppress(NotFound):  # The run is repeated, and its question has been erased.
                turn["question"] = (await conversation.add("user", content, idempotency_key=key)).id
        turn["must_store_question"] = False

    async def _record(
        self, turn: _OpenTurn, run: Run, prompt: Prompt, calls: ModelCalls, response: ModelResponse[Any]
    ) -> ExtendedModelResponse[Any]:
        """Return the response, and the turn with what the model was given."""
        turn["is_answered"] = False
        if (messages := calls.find_request(response)) is not None:
            await self._store_question(turn, prompt, messages)
            given = find_given(prompt.context, (message.text for message in messages), "a later middleware")
            turn["given"] = merge_given(turn["given"], given)
            run.texts |= {item.id: item.text for item in given}
            turn["is_answered"] = response.structured_response is not None or any(map(is_spoken, response.result))
        return ExtendedModelResponse(response, Command(update={_STATE_KEY: turn}))

    async def _store_answer(self, turn: _OpenTurn, run: Run, output: Mapping[str, Any]) -> None:
        """Store the answer in a run's output with what it was given."""
        answer = next(reversed(output.get("messages") or []), None)
        if not turn["question"] or not turn.get("is_answered", True):
            return
        if isinstance(answer, AIMessage):
            text = str(answer.text)
        elif isinstance(answer, ToolMessage) and output.get("structured_response") is not None:
            text = to_json(output["structured_response"], fallback=str).decode()
        else:
            return
        address = {"name": turn["conversation"], "user": turn["user"], "agent": self._agent}
        key = _make_key(turn["question"], answer.id)
        # The state keeps no texts, so those from before an interrupt are unknown.
        texts = {source["id"]: run.texts.get(source["id"]) for source in turn["given"]}
        with suppress(NotFound):  # The question was erased meanwhile, and its answer must not bring it back.
            await self._memory.send(
                turns.answer(turn["question"], repair_text(text), turn["given"], key, texts=texts, **address)
            )

    async def _has_question(self, turn: _OpenTurn) -> bool:
        try:
            return (await self._memory.get_message(turn["question"] or "")).agent == self._agent
        except MnemologError:  # The memory may be another agent's, and closed or away.
            return False


def _find_finish(state: Mapping[str, Any]) -> Finish | None:
    """Return how to finish a turn whose run does not pass the middleware. Its memory is the one with its question."""
    turn = cast("_OpenTurn", state.get(_STATE_KEY))

    async def store_answer(run: Run, output: Mapping[str, Any]) -> None:
        for middleware in list(_instances.values()):
            if await middleware._has_question(turn):  # noqa: SLF001 -- a part of it
                await middleware._store_answer(turn, run, output)  # noqa: SLF001 -- a part of it
                return

    return store_answer if turn and turn["question"] else None


def _make_key(*parts: str | None) -> str:
    return hashlib.sha256(json.dumps(["langchain", *parts]).encode()).hexdigest()


tracker.find_finish = _find_finish
