"""Sessions of the OpenAI Agents SDK, stored in mnemolog.

    from agents import Agent, Runner
    from mnemolog.integrations.openai_agents import MnemologSession

    session = MnemologSession("ticket-4711", user="ann")
    result = await Runner.run(agent, "Where is my order?", session=session, run_config=session.recall())

1. An item is returned exactly as it was given, including unknown fields.
2. The items of one call are stored once, even if a response was lost. If some are refused, the others are taken back.
3. A session is a normal conversation: `Memory.conversation` shows its texts, and `Memory.forget` erases it.
4. What an undo has withdrawn is left out. So is an answer that repeats what was undone or erased during its run.
   If the question itself is erased, the rest of a run with `recall` is not stored.
5. `recall` adds the context to the instructions of each model call, so it never becomes an item.
"""

from __future__ import annotations

import inspect
import json
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Unpack

from agents import RunConfig
from agents.memory.session import await_session_mutation
from agents.memory.session_settings import SessionSettings, coerce_session_settings, resolve_session_limit
from agents.run_config import CallModelData, ModelInputData

from mnemolog.client import AsyncMemory, Invalid, Memory, Message, MnemologError, NotFound, turns
from mnemolog.client.requests import MOST_AT_ONCE, PAGE, format_name
from mnemolog.integrations._recall import ContextOptions, check_options, join_instructions, merge_given
from mnemolog.integrations._shared import NotJson, fit_text, measure_json, open_memory, repair_text

Item = dict[str, Any]
_ROLES = {"user": "user", "assistant": "assistant", "system": "system", "developer": "system"}
_FORMAT = "openai-agents"
_REQUEST_BYTES = 3 << 20


@dataclass(slots=True)
class _Recalled:
    """What the model calls of a run were given. The SDK stores the question before or after the first of them."""

    question: str
    given: list[dict[str, Any]] = field(default_factory=list)
    texts: dict[str, str] = field(default_factory=dict)
    is_answered: bool = False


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
        self._recalled: _Recalled | None = None
        self._question_id: str | None = None

    def recall(self, run_config: RunConfig | None = None, **options: Unpack[ContextOptions]) -> RunConfig:
        """Return the `run_config` that gives a run the person's memories and earlier chats.

        The run's answers are stored with what they were given. Pass your own `run_config` to keep its settings and its
        filter. `options`, such as `budget`, are those of `Memory.context`.
        """
        check_options(options)
        config = run_config or RunConfig()

        async def add_context(call: CallModelData[Any]) -> ModelInputData:
            own_filter = config.call_model_input_filter
            filtered = own_filter(call) if own_filter else call.model_data
            request = await filtered if inspect.isawaitable(filtered) else filtered
            if (question := _find_question(request.input)) is None:
                return request
            context = await self._conversation.context(question, skip_last=min(len(request.input), PAGE), **options)
            recalled = self._recalled = self._recalled or _Recalled(question)
            if recalled.is_answered and request.input[-1].get("role") == "user":  # The next question is not stored yet.
                recalled = self._recalled = _Recalled(question)
            recalled.given = merge_given(recalled.given, context.items)
            texts = recalled.texts | {item.id: item.text for item in context.items}
            recalled.texts = {source["id"]: texts[source["id"]] for source in recalled.given}
            if not context.text:
                return request
            return replace(request, instructions=join_instructions(request.instructions, context.text))

        return replace(config, call_model_input_filter=add_context)

    async def get_items(self, limit: int | None = None) -> list[Any]:
        """Return the last `limit` items, oldest first. Without a limit here or in the settings, return all."""
        session_limit = resolve_session_limit(limit, self.session_settings)
        if session_limit == 0:
            return []
        last = max(session_limit or 0, 0)  # as in the SDK, a negative limit is none
        try:
            messages = await self._conversation.messages(last=last or None)
        except Invalid:  # more, or larger, than one page holds
            messages = await self._conversation.messages()
        if last and any(message.withdrawn for message in messages):
            messages = await self._conversation.messages()
        return [_to_item(message) for message in _drop_withdrawn(messages)[-last:]]

    async def add_items(self, items: list[Any]) -> None:
        """Add any number of items. Raises Invalid for one above 1 MiB, or with values that JSON does not support."""
        await await_session_mutation(self._add(self._attach_given([_to_message(item) for item in items])))

    async def pop_item(self) -> Any | None:
        """Remove the last item and return it; None if there is none."""
        return await await_session_mutation(self._pop())

    async def clear_session(self) -> None:
        """Erase all items. The session can still be used afterwards."""
        await await_session_mutation(self._clear())

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    def _attach_given(self, messages: list[Item]) -> list[Item]:
        """Record what the assistant's items were given. A new question ends the run before."""
        start = max((place + 1 for place, message in enumerate(messages) if message["role"] == "user"), default=0)
        recalled = self._recalled
        if recalled and start and (recalled.is_answered or recalled.question != messages[start - 1]["text"]):
            recalled = self._recalled = None
        for message in messages[start:]:
            if recalled and message["role"] == "assistant":
                message["given"] = recalled.given
                recalled.is_answered = True
        return messages

    async def _add(self, messages: list[Item]) -> None:
        added: list[Message] = []
        try:
            for batch in _split_batches(messages):
                added += await self._add_batch(batch)
        except MnemologError:
            self._question_id = None
            for message in reversed(added):
                with suppress(NotFound):
                    await self._conversation.delete_message(message.id)
            raise

    async def _add_batch(self, batch: list[Item]) -> list[Message]:
        if any(message["role"] == "user" for message in batch):
            self._question_id = None
        if self._recalled and self._question_id:
            try:
                await self._memory.get_message(self._question_id)
            except NotFound:  # The rest of the run may repeat the question, or bring back a person who was erased.
                return []
        if self._recalled and any("given" in message for message in batch):
            # The question goes without its text, so that its erasure takes the answer in any case.
            texts = self._recalled.texts | ({self._question_id: None} if self._question_id else {})
            page = await self._memory.send(turns.append(batch, texts, **self._address))
            added = list(page)
        else:
            added = await self._conversation.add_many(batch)
        self._question_id = next(
            (message.id for message in reversed(added) if message.role == "user"), self._question_id
        )
        return added

    async def _pop(self) -> Any | None:
        self._question_id = None
        while last := await self._conversation.messages(last=1):
            if last[0].withdrawn and not (last := _drop_withdrawn(await self._conversation.messages())[-1:]):
                break
            with suppress(NotFound):  # somebody else has taken it
                await self._conversation.delete_message(last[0].id)
                return _to_item(last[0])
        return None

    async def _clear(self) -> None:
        self._question_id = None
        with suppress(NotFound):
            await self._conversation.delete()


def _find_question(items: list[Any]) -> str | None:
    """Return the text of the person's last item, as it is stored."""
    questions = (item for item in reversed(items) if isinstance(item, dict) and item.get("role") == "user")
    return next((text for item in questions if (text := repair_text(_describe(item))).strip()), None)


def _drop_withdrawn(messages: list[Message]) -> list[Message]:
    """Leave out withdrawn items, and what the API refuses without them: a call's other half, and their reasoning."""
    if not any(message.withdrawn for message in messages):
        return messages
    items = [_to_item(message) for message in messages]
    withdrawn_call_ids = [
        item["call_id"]
        for message, item in zip(messages, items, strict=True)
        if message.withdrawn and "call_id" in item
    ]
    remaining: list[Message] = []
    is_dropped = False
    for message, item in zip(reversed(messages), reversed(items), strict=True):
        is_orphan = is_dropped and item.get("type") == "reasoning"
        is_dropped = message.withdrawn or is_orphan or item.get("call_id") in withdrawn_call_ids
        remaining += [] if is_dropped else [message]
    return remaining[::-1]


def _split_batches(messages: list[Item]) -> Iterator[list[Item]]:
    """Yield as many messages at a time as one request stores together."""
    batch: list[Item] = []
    room = _REQUEST_BYTES
    for message in messages:
        size = measure_json(message)
        if batch and (size > room or len(batch) == MOST_AT_ONCE):
            yield batch
            batch = []
            room = _REQUEST_BYTES
        batch.append(message)
        room -= size
    if batch:
        yield batch


def _to_message(item: Item) -> Item:
    """Return an item as a message, with a readable text, and the exact item as JSON in the metadata."""
    try:
        item_json = json.dumps(item, allow_nan=False, ensure_ascii=False)
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJson(error) from None
    if repair_text(item_json) != item_json:  # only an escape can say half a character
        item_json = json.dumps(item)
    role = _ROLES.get(str(item.get("role")), "tool" if str(item.get("type")).endswith("_output") else "assistant")
    return {
        "role": role,
        "text": fit_text(_describe(item), item_json),
        "metadata": {"item": item_json, "format": _FORMAT},
    }


def _describe(item: Item) -> str:
    """Return what an item says, without ids, images and encrypted reasoning, which would only disturb searches."""
    for name in ("content", "output", "summary"):
        if text := _join_texts(item.get(name)) or _join_texts(item.get(name), "refusal"):
            return text
    return f"{item['name']}({item.get('arguments', '')})" if "name" in item else f"[{item.get('type', 'message')}]"


def _join_texts(content: object, field: str = "text") -> str:
    if isinstance(content, str):
        return content
    parts = content if isinstance(content, list) else []
    return "\n".join(str(part[field]) for part in parts if isinstance(part, dict) and part.get(field))


def _to_item(message: Message) -> Any:
    """Return an item as it was given, or another writer's message with its role."""
    item_json = message.metadata.get("item")
    with suppress(ValueError, RecursionError):
        if isinstance(item_json, str) and isinstance(item := json.loads(item_json), dict):
            # Earlier releases set no format. Their messages are known by how the text was made.
            earlier_text = repair_text((_join_texts(item.get("content")) or item_json)[:10_000])
            if message.metadata.get("format") == _FORMAT or message.text == earlier_text:
                return item
    # The API takes a tool's output only together with its call.
    return {"role": "assistant" if message.role == "tool" else message.role, "content": message.text}
