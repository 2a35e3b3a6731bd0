"""The session, which follows the Runner through a run."""

from __future__ import annotations

import inspect
import os
from contextlib import suppress
from dataclasses import replace
from typing import Any, Unpack

from agents import RunConfig, RunContextWrapper
from agents.memory.session import await_session_mutation
from agents.memory.session_settings import SessionSettings, coerce_session_settings, resolve_session_limit
from agents.models.fake_id import FAKE_RESPONSES_ID
from agents.run_config import CallModelData, ModelInputData
from agents.tool_context import ToolContext

from mnemolog.client import AsyncMemory, Conflict, Invalid, Memory, Message, MnemologError, NotAllowed, NotFound, turns
from mnemolog.client.requests import PAGE, format_name
from mnemolog.integrations._prompts import SteadyContext, find_given
from mnemolog.integrations._recall import ContextOptions, check_options
from mnemolog.integrations._shared import open_memory
from mnemolog.integrations.openai_agents import prompts
from mnemolog.integrations.openai_agents.items import (
    REPLACES,
    Cover,
    Item,
    drop_hidden,
    get_cover,
    is_output,
    is_question,
    split_batches,
    to_item,
    to_message,
)
from mnemolog.integrations.openai_agents.run import NOTE, Run

Wrapper = RunContextWrapper[Any] | None
"""The Runner passes its context to a session whose four methods take it. A program's own calls have none."""


class MnemologSession:
    """A session for `Runner.run`, in a folder or on a server."""

    def __init__(
        self,
        session_id: str,
        *,
        user: str,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        token: str | None = None,
        agent: str = "assistant",
        session_settings: SessionSettings | dict[str, Any] | None = None,
    ) -> None:
        """`session_id` names the conversation, `user` its user.

        `memory` is a folder, a server's URL, or a `Memory` or `AsyncMemory` that the caller closes and several sessions
        can share. Its default is in MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the errors of `AsyncMemory`.
        """
        self.session_id = session_id
        self.session_settings = coerce_session_settings(session_settings or {})
        self._memory, self._owns_memory = open_memory(memory, token)
        self._conversation = self._memory.conversation(session_id, user=user, agent=agent)
        self._address = {
            "name": self._conversation.name,
            "user": format_name("user", user),
            "agent": format_name("agent", agent),
        }
        self._run = Run()
        self._recalls = False
        self._is_read = False
        self._gets_wrapper = False

    def recall(self, run_config: RunConfig | None = None, **options: Unpack[ContextOptions]) -> RunConfig:
        """Return the `run_config` that gives a run the person's memories and earlier chats.

        The run's answers are stored with what they were given. Pass your own `run_config` to keep its settings and its
        filter, which gets the request with the context. `options`, such as `budget`, are those of `Memory.context`.
        """
        check_options(options)
        self._recalls = True
        own_config = run_config or RunConfig()

        async def add_context(call: CallModelData[Any]) -> ModelInputData:
            run = self._run
            request = await self._prepare_call(call, own_config, options)
            if not run.has_called_model:
                guardrails = [*call.agent.input_guardrails, *(config.input_guardrails or [])]
                run.is_accepted = not any(guardrail.run_in_parallel for guardrail in guardrails)
            run.has_called_model = run.awaits_output = True
            if run.held:
                await await_session_mutation(self._add_input(run.held))
            return request

        config = replace(own_config, call_model_input_filter=add_context)
        return config

    async def get_items(self, limit: int | None = None, *, wrapper: Wrapper = None) -> list[Any]:
        """Return the last `limit` items, oldest first. Without a limit here or in the settings, return all."""
        # The Runner reads the history when a run starts, and a few items at a handoff or a resumption.
        is_within_run = wrapper is self._run.wrapper and limit not in {None, self.session_settings.limit}
        if self._is_from_runner(wrapper) and not is_within_run:
            self._run = Run(wrapper=wrapper, is_fresh=wrapper is not None)
            self._is_read = True
        session_limit = resolve_session_limit(limit, self.session_settings)
        if session_limit == 0:
            return []
        last = max(session_limit or 0, 0)  # as in the SDK, a negative limit is none
        try:
            messages = await self._conversation.messages(last=last or None)
        except Invalid:  # more, or larger, than one page holds
            messages = await self._conversation.messages()
        if last and len(drop_hidden(messages)) < len(messages):
            messages = await self._conversation.messages()
        return [*map(to_item, drop_hidden(messages)[-last:]), *self._run.held][-last:]

    async def add_items(self, items: list[Any], *, wrapper: Wrapper = None) -> None:
        """Add any number of items. Raises Invalid for one above 1 MiB, or with values that JSON does not support."""
        if items:
            await await_session_mutation(self._add_items(items, wrapper))

    async def pop_item(self, *, wrapper: Wrapper = None) -> Any | None:  # noqa: ARG002 -- see `Wrapper`
        """Remove the last item and return it; None if there is none."""
        return self._run.held.pop() if self._run.held else await await_session_mutation(self._pop())

    async def clear_session(self, *, wrapper: Wrapper = None) -> None:  # noqa: ARG002 -- see `Wrapper`
        """Erase all items. The session can still be used afterwards."""
        await await_session_mutation(self._clear())

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    def _is_from_runner(self, wrapper: Wrapper) -> bool:
        """Tell whether a call may be the Runner's. A subclass or an outer session may not pass the wrapper on."""
        self._gets_wrapper |= wrapper is not None
        return not isinstance(wrapper, ToolContext) and (wrapper is not None or not self._gets_wrapper)

    async def _prepare_call(
        self, call: CallModelData[Any], config: RunConfig, options: ContextOptions
    ) -> ModelInputData:
        """Return the request with the context, as the run's own filter leaves it, and note what is left of both."""
        run = self._run
        items: list[Any] = call.model_data.input
        questions = prompts.list_questions(items)
        place = prompts.find_question(items)
        if not (run.is_placed or run.is_fresh or run.held) and place != len(items) - 1:
            run.resume(await self._conversation.messages(), items[-1:], must_have_begun=True)
        # A handoff may leave only a summary, in which no item is the person's.
        query = questions[-1] if questions else run.query
        if query is None:
            return await _apply_filter(config, call)
        run.query = run.query or query
        if not self._is_read and not run.question_id:
            place = None  # The run has no session, so OpenAI's server may keep its input, where no erasure reaches it.
        stored_count = len(items) - (bool(run.held) or not run.is_placed) if questions else PAGE
        fresh = await self._conversation.context(query, skip_last=min(max(stored_count, 0), PAGE), **options)
        steady = run.contexts.setdefault(query, SteadyContext())
        context = steady.renew(fresh, len(items) - (0 if place is None else place + 1))
        request = prompts.build_request(call.model_data, context.text, place, steady.stale_steps)
        sent = prompts.list_questions(request.input)  # A filter may change the items in place.
        request = await _apply_filter(config, replace(call, model_data=request))
        run.record_given(find_given(context, prompts.list_request_texts(request), "the run's input filter"))
        if questions and not run.has_called_model:
            run.rewritten = prompts.match_rewritten(questions, sent, prompts.list_questions(request.input), context)
        return request

    async def _add_items(self, items: list[Item], wrapper: Wrapper) -> None:
        run = self._run
        messages = [to_message(item) for item in items]  # What cannot be stored is refused at once.
        has_question = any(map(is_question, items))
        if isinstance(wrapper, ToolContext):  # An agent that runs as a tool has its task from a model.
            if await self._is_question_stored():
                await self._add(
                    [to_message(item, "mnemolog.unspoken" if is_question(item) else None) for item in items]
                )
        elif not self._is_from_runner(wrapper):
            # A program that answers a stopped question itself has not accepted it.
            await self._add([*(to_message(item, "mnemolog.unconfirmed") for item in run.held), *messages])
            run.held = []
        elif has_question:
            run.is_accepted |= wrapper is None or messages[-1]["role"] in {"assistant", "tool"}
            if self._recalls and run.is_fresh and not (run.has_called_model or run.is_accepted):
                run.held = list(items)
            else:
                await self._add_input(items)
        elif wrapper is None and not run.has_called_model:
            await self._add(messages)
        else:
            run.wrapper = wrapper
            await self._add_output(items)

    async def _add_input(self, items: list[Item]) -> None:
        """Store a run's input, with the texts that the model gets."""
        run = self._run
        run.held = []
        messages = []
        for item in items:
            text = run.rewritten.get(*prompts.list_questions([item])) if is_question(item) else None
            cover: Cover | None = None if run.is_accepted else "mnemolog.unconfirmed"
            messages.append(to_message(item, "mnemolog.unspoken" if text == "" else cover, text))
        added = await self._add_to_run(messages)
        run.unconfirmed = [] if run.is_accepted else added
        run.is_erased = False

    async def _add_output(self, items: list[Item]) -> None:
        """Store what a run has made of its input. The SDK adds nothing before its guardrails have accepted that."""
        run = self._run
        run.is_accepted = True
        if run.held:
            await self._add_input(run.held)
        if not run.is_placed:
            must_have_begun = self._recalls and not run.has_called_model and any(map(is_output, items))
            run.resume(await self._conversation.messages(), items, must_have_begun=must_have_begun)
        if not await self._is_question_stored():
            return  # The rest of the run may repeat the question, or bring back a person who was erased.
        await self._confirm_input()
        messages = [to_message(item, None if run.awaits_output else _cover_error(item)) for item in items]
        for message in messages:
            if message["role"] == "assistant" and run.given is not None:
                message["given"] = run.given
        await self._add_to_run(messages)
        run.awaits_output = False

    async def _confirm_input(self) -> None:
        """Store the unconfirmed input again as speech, since no message changes. What was taken back stays so."""
        run = self._run
        originals = []
        for message in run.unconfirmed:
            with suppress(NotFound):
                originals.append(await self._memory.get_message(message.id))
        run.unconfirmed = []
        if not originals or any(message.withdrawn for message in originals):
            return
        copies = []
        for message in originals:
            is_unspoken = get_cover(message) == "mnemolog.unspoken"
            copies.append(to_message(to_item(message), "mnemolog.unspoken" if is_unspoken else None, message.text))
            copies[-1]["metadata"][REPLACES] = message.id
        await self._add_to_run(copies)
        with suppress(Conflict, NotAllowed):  # Under a hold, both stay, and the session returns only the copy.
            await self._delete(originals)

    async def _is_question_stored(self) -> bool:
        run = self._run
        if run.question_id and not run.is_erased:
            try:
                await self._memory.get_message(run.question_id)
            except NotFound:
                run.is_erased = True
        return not run.is_erased

    async def _add_to_run(self, messages: list[Item]) -> list[Message]:
        run = self._run
        for message in messages:
            message["metadata"][NOTE] = run.make_note()
        added = await self._add(messages)
        run.question_id = next((message.id for message in reversed(added) if message.role == "user"), run.question_id)
        run.is_placed = True
        run.is_fresh = False
        return added

    async def _add(self, messages: list[Item]) -> list[Message]:
        added: list[Message] = []
        try:
            for batch in split_batches(messages):
                if any("given" in message for message in batch):
                    page = await self._memory.send(turns.append(batch, self._run.list_texts(), **self._address))
                    added += page
                else:
                    added += await self._conversation.add_many(batch)
        except MnemologError:
            await self._delete(added)
            raise
        return added

    async def _delete(self, messages: list[Message]) -> None:
        for message in reversed(messages):
            with suppress(NotFound):
                await self._conversation.delete_message(message.id)

    async def _pop(self) -> Any | None:
        self._leave_question()
        while last := await self._conversation.messages(last=1):
            if last[0].withdrawn and not (last := drop_hidden(await self._conversation.messages())[-1:]):
                break
            with suppress(NotFound):  # somebody else has taken it
                await self._conversation.delete_message(last[0].id)
                return to_item(last[0])
        return None

    async def _clear(self) -> None:
        self._leave_question()
        with suppress(NotFound):
            await self._conversation.delete()

    def _leave_question(self) -> None:
        """What the session itself removes, as for a compaction, does not end the run."""
        self._run = replace(
            self._run, is_fresh=False, is_placed=True, is_erased=False, is_accepted=True, held=[], question_id=None
        )


async def _apply_filter(config: RunConfig, call: CallModelData[Any]) -> ModelInputData:
    request = config.call_model_input_filter(call) if config.call_model_input_filter else call.model_data
    return await request if inspect.isawaitable(request) else request


def _cover_error(item: Item) -> Cover | None:
    """Cover the message that the SDK makes of an error handler's text. A model's has an id or its provider's data."""
    is_made_by_sdk = item.get("id") == FAKE_RESPONSES_ID and "provider_data" not in item
    return "mnemolog.unspoken" if is_made_by_sdk and item.get("type") == "message" else None
