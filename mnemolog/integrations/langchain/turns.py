"""Store a run's turn, and sync its thread with the conversation. The graph state stores only ids.

A *thread* is LangGraph's history of a chat, and a *fork* continues it from an earlier checkpoint. A *step* is a reply
that calls tools, or a tool's result. A message is *gone* if it was undone or erased.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NotRequired, TypedDict

from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from pydantic_core import to_json

from mnemolog.client import AsyncMemory, Context, Message, NotFound, recall, turns
from mnemolog.client.model_objects import prepare_message, prepare_reply
from mnemolog.client.recall import mark_filter
from mnemolog.client.requests import MOST_AT_ONCE, PAGE
from mnemolog.domain.chat.refs import REF
from mnemolog.integrations._look_ups import run_look_ups
from mnemolog.integrations._recall import ContextOptions, select_recent_texts
from mnemolog.integrations._shared import make_ref, repair_text, split_batches, suppress_spent_key
from mnemolog.integrations.langchain import history
from mnemolog.integrations.langchain.prompts import Prompt, find_question, is_question, is_spoken
from mnemolog.integrations.langchain.runs import Run
from mnemolog.integrations.langchain.search import list_look_ups

_log = logging.getLogger("mnemolog.integrations")


class OpenTurn(TypedDict):
    """The turn's entry in the graph state. Checkpoints from older releases don't have the optional keys.

    `question` is the id of the stored question, or None if the run has none.
    """

    conversation: str
    user: str
    question: str | None
    given: list[dict[str, Any]]
    """The ids and versions of the recalled items that have reached the model."""
    where: NotRequired[dict[str, Any]]
    """The `where` filter that was used to recall the turn's context."""
    message_id: NotRequired[str | None]
    """The question's LangChain message id."""
    earlier_ids: NotRequired[list[str]]
    """LangChain's ids for other messages that the user sent along with the question."""
    must_store_question: NotRequired[bool]
    """Whether `TurnWriter.store_request` still needs to store the question."""
    is_answered: NotRequired[bool]
    """Whether the model's last reply was final. If not, the last message is from LangChain or a tool."""
    digest: NotRequired[str | None]
    stale_steps: NotRequired[int]
    found_digests: NotRequired[list[str]]
    """Saved from the turn's `SteadyContext`, along with `digest` and `stale_steps`."""


class TurnWriter:
    """Stores the messages that one model call adds to a turn, and the turn's final answer."""

    def __init__(self, memory: AsyncMemory, agent: str, turn: OpenTurn, run: Run) -> None:
        self.turn = turn
        self.run = run
        self.conversation = memory.conversation(turn["conversation"], user=turn["user"], agent=agent)
        self._memory = memory
        self._address = {"name": turn["conversation"], "user": turn["user"], "agent": agent}
        self._chat: Sequence[BaseMessage] = ()
        self._stored_ids: dict[str | None, str] = {}
        self._unstored_steps: list[BaseMessage] = []
        self.gone_ids: set[str] = set()
        """The LangChain ids of messages that were undone or erased."""

    async def sync(self, chat: Sequence[BaseMessage], *, has_thread: bool) -> None:
        """Sync the thread with the stored conversation, and withdraw any messages that a fork has left behind."""
        self._chat = chat
        messages = [message for message in chat if message.id and (is_spoken(message) or history.is_step(message))]
        new_ids = self._find_new_ids(chat)
        entries = [history.describe_for_sync(message, is_new=message.id in new_ids) for message in messages]

        states = await self._fetch_states(entries, has_thread=has_thread)
        self._record_states(messages, states)

        known_ids = {*self._stored_ids, *self.gone_ids}
        self._unstored_steps = [step for step in history.list_last_steps(chat) if step.id not in known_ids]

        if self.turn.get("message_id") in self.gone_ids:
            _log.warning(
                "the question of this run was undone or erased, so the model gets a placeholder; start a new run to"
                " ask again"
            )
            self.turn["must_store_question"] = False
            self.turn["question"] = None

    async def has_left_all_behind(self) -> bool:
        """Return whether the run has no history although its conversation has messages, which may indicate a fork."""
        has_history = (
            self._stored_ids or self.gone_ids or any(isinstance(message, AIMessage) for message in self.run.chat)
        )
        if has_history or not self.turn.get("must_store_question"):
            return False
        return bool(await self.conversation.messages(last=1, withdrawn=False))

    async def recall(
        self, query: str, messages: Sequence[BaseMessage], timezone: str | None, options: ContextOptions
    ) -> Context:
        """Return the context for a request, excluding the `messages` that it already contains."""
        stored = [message for message in messages if message.id in self._stored_ids]

        # Count the request's messages that are already stored, which excludes the run's new questions.
        question_ids = {self.turn.get("message_id"), *self.turn.get("earlier_ids", ())}
        unstored_count = len(question_ids - self._stored_ids.keys()) if self.turn.get("must_store_question") else 0
        skip_count = sum(is_spoken(message) or message.id in self._stored_ids for message in messages) - unstored_count

        # Also exclude messages by id, because `skip_count` is too low if the conversation contains an abandoned branch.
        exclude = [{"id": self._stored_ids[message.id], "version": 1} for message in stored if is_spoken(message)]
        request = recall.get_context(
            query,
            conversation=self.conversation.name,
            user=self.turn["user"],
            agent=self._address["agent"],
            skip_last=min(max(skip_count, 0), turns.MOST_RECENT),
            exclude=exclude[-PAGE:],
            timezone=timezone,
            **options,
        )
        return await self._memory.send(request)

    async def look_up(
        self, steps: Sequence[BaseMessage], context: Context, timezone: str | None, options: ContextOptions
    ) -> dict[str, Context]:
        """Run the search tool calls in `steps`, and return their results by call id."""
        calls = list_look_ups(steps)
        question_id = self.turn["question"]
        if calls and question_id is None:  # Sub-agents have no question of their own, so use the caller's turn.
            last = await self.conversation.messages(last=1, withdrawn=False)
            question_id = last[0].id if last else None

        filters = {**options, **self._address, "timezone": timezone}
        return await run_look_ups(self._memory, calls, question_id, context, filters)

    async def store_request(self, prompt: Prompt, messages: Sequence[BaseMessage]) -> None:
        """Store any new questions and steps, as they appear in the model's request."""
        if self.turn.get("must_store_question"):
            for message_id, sent in self._list_questions(prompt):
                if message_id not in self.gone_ids and (content := prompt.extract_content(sent, messages)):
                    await self._store_question(message_id, content)
            self.turn["must_store_question"] = False

        # After an interrupt, `run.texts` is empty, so fall back to the source ids in the graph state.
        texts = self.run.texts or self._list_given_texts()
        await self._store_replies(history.describe_steps(self._unstored_steps, messages), texts)
        self._unstored_steps = []

    async def store_output(self, output: Mapping[str, Any]) -> None:
        """Store the answer from a run's output, or the final steps if a tool ended the run."""
        chat = output.get("messages") or []
        last = next(reversed(chat), None)
        if not self.turn.get("is_answered", True):
            if isinstance(last, ToolMessage):
                steps = history.describe_steps(history.list_last_steps(chat), chat)
                await self._store_replies(steps, self._list_given_texts())
            return

        if isinstance(last, AIMessage):
            text = str(last.text)
        elif isinstance(last, ToolMessage) and output.get("structured_response") is not None:
            text = to_json(output["structured_response"], fallback=str).decode()
        else:
            return

        answer = prepare_reply(repair_text(text))
        answer["metadata"] = answer.get("metadata", {}) | ({REF: make_ref(last.id)} if last.id else {})
        await self._store_replies([answer], self._list_given_texts())

    def _find_new_ids(self, chat: Sequence[BaseMessage]) -> set[str | None]:
        """Return the ids of messages that this call may store: the last steps and the unanswered questions."""
        new_ids = {step.id for step in history.list_last_steps(chat)}
        if self.turn.get("must_store_question"):
            input_ids = {self.turn.get("message_id"), *self.turn.get("earlier_ids", ())}
            unanswered_ids = {message.id for message in history.list_unanswered(chat)}
            new_ids |= input_ids & unanswered_ids
        return new_ids

    async def _fetch_states(self, entries: Sequence[dict[str, Any]], *, has_thread: bool) -> list[turns.HeldState]:
        # Check for a fork only once per run, because a later agent may not see an earlier agent's answer.
        name = self.conversation.name
        detects_fork = has_thread and not self.run.is_in_tool and name not in self.run.followed_threads

        states: list[turns.HeldState] = []
        for batch in _split_from_end(entries):
            if detects_fork:
                self.run.followed_threads.add(name)
            batch_states = await self.conversation.sync(batch, is_whole=detects_fork)
            states = [*batch_states, *states]
            detects_fork = False  # Only the newest batch contains the end of the thread.
        return states

    def _record_states(self, messages: Sequence[BaseMessage], states: Sequence[turns.HeldState]) -> None:
        self.gone_ids = set()
        self._stored_ids = {}
        texts = []
        for message, state in zip(messages, states, strict=True):
            if state.state == "gone":
                self.gone_ids.add(str(message.id))
            elif state.id:
                self._stored_ids[message.id] = state.id
                if message.text:
                    texts.append((state.id, repair_text(message.text)))
        self.run.history_texts = select_recent_texts(texts)

    def _list_questions(self, prompt: Prompt) -> list[tuple[str, BaseMessage]]:
        earlier_ids = self.turn.get("earlier_ids", ())
        questions: list[tuple[str, BaseMessage]] = []
        for message in self._chat:
            if message.id and message.id in earlier_ids:
                place = find_question(prompt.request.messages, message, self._chat)
                if place is not None:
                    questions.append((message.id, prompt.request.messages[place]))

        if is_question(prompt.question):
            questions.append((self.turn["message_id"] or "", prompt.sent_question))
        return questions

    async def _store_question(self, message_id: str, content: str | list[Any]) -> None:
        """Store a question, unless a retried or forked run has already stored it.

        If the stored question has different text and the run follows this thread, the new question is stored as an
        edit.
        """
        metadata = {REF: make_ref(message_id)} if message_id else {}
        question = prepare_message({"role": "user", "content": content, "metadata": metadata})
        stored_id = self._stored_ids.get(message_id)

        added: Sequence[Message] = ()
        with suppress(NotFound), suppress_spent_key():  # On a retry, the question may have been erased.
            stored = await self._memory.get_message(stored_id) if stored_id else None
            if stored and stored.text.split() == question["text"].split():
                added = [stored]
            elif stored and self.conversation.name in self.run.followed_threads:
                # The same id with different text means that the question was edited.
                options: dict[str, Any] = {"edits": stored.id, "metadata": metadata, "recent": 0, "budget": 0}
                turn = await self.conversation.begin_turn(
                    content, idempotency_key=self._make_key(stored.id, question), **options
                )
                added = [turn.question]
                self._stored_ids, self.run.history_texts = {}, {}
            else:
                added = await self.conversation.add_many([question], idempotency_key=self._make_key(question))
        self.turn["question"] = added[0].id if added else None

    async def _store_replies(self, replies: list[dict[str, Any]], texts: Mapping[str, str | None]) -> None:
        """Store replies to the turn's question. Replies that repeat undone or erased text are withdrawn."""
        if not (question := self.turn["question"]):
            return
        given = {"given": self.turn["given"]}
        replies = [reply | given if reply["role"] == "assistant" else reply for reply in replies]
        where = self.turn.get("where")
        all_texts = {**texts, **self.run.history_texts}
        # If the question has been erased, drop the replies, because they may repeat it.
        with suppress(NotFound), suppress_spent_key():
            for batch in split_batches(replies, MOST_AT_ONCE):
                key = self._make_key(batch)
                marked = [mark_filter(reply, where) if "given" in reply else reply for reply in batch]
                await self._memory.send(
                    turns.append(marked, all_texts, question=question, idempotency_key=key, **self._address)
                )

    def _list_given_texts(self) -> dict[str, str | None]:
        """Return the source texts by id.

        Texts from before an interrupt are None, because the state does not store them.
        """
        return {source["id"]: self.run.texts.get(source["id"]) for source in self.turn["given"]}

    def _make_key(self, *parts: object) -> str:
        """Return an idempotency key for a write in this turn, so that a retried run stores nothing twice."""
        description = json.dumps(["langchain", self._address, self.turn["question"], *parts], default=str)
        return hashlib.sha256(description.encode()).hexdigest()


def _split_from_end(entries: Sequence[dict[str, Any]]) -> list[list[dict[str, Any]]]:
    """Split entries into batches, newest first. For example, with size 2, [1, 2, 3, 4, 5] gives [4, 5], [2, 3], [1]."""
    return [batch[::-1] for batch in split_batches(reversed(entries), turns.MAX_SYNC_MESSAGES)]
