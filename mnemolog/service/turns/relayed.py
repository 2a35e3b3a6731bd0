"""The turns of a chat program that owns its history, and sends all of it with each request in OpenAI's form.

Only the newest question and its final answer are stored. The question is pending until it has that answer, or until the
chat goes on from a partial one. So a question that the model refuses is never recalled. Nothing is kept between
requests: `HeldHistory` finds the stored question again.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from mnemolog.domain.aggregates.message import Given
from mnemolog.domain.model_apis.messages import convert_reply
from mnemolog.domain.model_apis.parts import join_parts
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.speech import NO_WORDS
from mnemolog.domain.steps import extract_calls
from mnemolog.domain.transcript import ACCEPTS
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json
from mnemolog.service.context import Context
from mnemolog.service.conversations.models import ConversationName
from mnemolog.service.conversations.writing import resolve_conversation
from mnemolog.service.errors import ServiceError
from mnemolog.service.paging import MAX_LIMIT
from mnemolog.service.recall.models import ContextRequest, TurnContext
from mnemolog.service.recall.use_cases import Recall
from mnemolog.service.turns.held_history import HeldHistory
from mnemolog.service.turns.history import limit_texts
from mnemolog.service.turns.models import HeldMessage, TurnEnd, TurnStart
from mnemolog.service.turns.prompt import GAP, prepend_texts
from mnemolog.service.turns.use_cases import Turns
from mnemolog.service.use_case import UseCases, use_case

_COMPARED_ROLES = ("user", "assistant", "tool")
_ATTACHMENTS = re.compile(r"<attached_files>\n(?:<file [^\n]*/>\n)+</attached_files>\s*")
"""Open WebUI puts this list of files before the person's words."""


class RelayedTurn(NamedTuple):
    """The `messages` for the model, and the request that stores its answer; None if nothing is to be stored."""

    messages: list[Json]
    end: TurnEnd | None = None


class RelayedTurns(UseCases):
    """The use cases of the chat route."""

    @use_case()
    async def begin(
        self, ctx: Context, chat: ConversationName, messages: Sequence[Json], timezone: str | None = None
    ) -> RelayedTurn:
        """Store the newest question unless it is stored, put its context before it, and hide what was undone."""
        places = [place for place, message in enumerate(messages) if message["role"] in _COMPARED_ROLES][-MAX_LIMIT:]
        held = [_read_message(messages[place]) for place in places]
        history = HeldHistory(self.ports, ctx, resolve_conversation(ctx, chat), held)
        await history.compare()
        questions = [nth for nth, message in enumerate(held) if message.role == "user" and message.text != NO_WORDS]
        is_new_request = bool(questions) and questions[-1] == len(held) - 1
        # A click on "regenerate" must not reverse an undo. So that question is answered, but not stored again.
        is_undone = is_new_request and history.states[-1] == "gone" and _is_in_place(history, questions)
        if is_new_request and not _is_asked_again(history, questions):
            history.matches[-1], history.states[-1] = None, "unknown"
        history.hide_extended_answers()
        shown = list(messages)
        for place, state in zip(places, history.states, strict=True):
            shown[place] = _hide_message(shown[place]) if state == "gone" else shown[place]
        if not questions or is_undone:
            return RelayedTurn(shown)
        text, stored = held[questions[-1]].text, history.matches[questions[-1]]
        if stored and history.states[questions[-1]] == "stored":
            question_id, context = stored["id"], await self._recall(ctx, chat, text, history, timezone)
        elif is_new_request and (begun := await self._store_question(ctx, chat, held, history, timezone)):
            question_id, context = begun
        else:
            return RelayedTurn(shown)
        place = places[questions[-1]]
        shown[place] = {**shown[place], "content": prepend_texts([context.text], shown[place]["content"])}
        standing = [row for row, state in zip(history.matches, history.states, strict=True) if row and state != "gone"]
        texts = limit_texts({row["id"]: row["content"] for row in reversed(standing) if row["id"] != question_id})
        end = TurnEnd(
            **chat.model_dump(),
            id=question_id,
            given=[Given(id=item.id, version=item.version) for item in context.items],
            texts={**{item.id: item.text for item in context.items}, **texts},
        )
        return RelayedTurn(shown, end)

    @use_case()
    async def finish(self, ctx: Context, end: TurnEnd, reply: Json) -> None:
        """Store a model's reply, if it is an answer with words. Raises ServiceError if its question is erased."""
        try:
            message = convert_reply(reply)
        except ValueError:
            return
        if message["text"] != NO_WORDS and not extract_calls(message.get("metadata")):
            # Without a key, every answer stays: of two models or of a regeneration, the person may prefer either.
            unkeyed_ctx = replace(ctx, idempotency_key=None, request_bytes=None)
            await Turns(self.ports).finish(unkeyed_ctx, end.model_copy(update={"answer": message}))

    async def _recall(
        self, ctx: Context, chat: ConversationName, text: str, history: HeldHistory, timezone: str | None
    ) -> TurnContext:
        owner = chat.model_dump(include={"user", "agent"})
        request = ContextRequest(
            query=text, conversation=chat.name, skip_last=_count_skipped(history), timezone=timezone, **owner
        )
        return await Recall(self.ports).context(ctx, request)

    async def _store_question(
        self,
        ctx: Context,
        chat: ConversationName,
        held: Sequence[HeldMessage],
        history: HeldHistory,
        timezone: str | None,
    ) -> tuple[str, TurnContext] | None:
        """Store a pending question, and return its id and its context. None if it is too large to be stored."""
        interrupted_id = _find_interrupted(held, history)
        start = TurnStart(
            **chat.model_dump(),
            question=held[-1].text,
            recent=0,
            skip_last=_count_skipped(history),
            timezone=timezone,
            pending=True,
            metadata={ACCEPTS: interrupted_id} if interrupted_id else None,
        )
        # Concurrent requests, as for two models side by side, follow the same message, and so store one question.
        last = max(history.rows, key=lambda row: row["number"], default=None)
        key = f"chat {resolve_conversation(ctx, chat)} {last['id'] if last else ''}"
        for idempotency_key in (key, None):
            try:
                keyed_ctx = replace(ctx, idempotency_key=idempotency_key, request_bytes=None)
                turn = await Turns(self.ports).begin(keyed_ctx, start)
            except ServiceError as error:
                if error.reason is Reason.TOO_LARGE:
                    break
                # Another question has followed that message, or has been erased since.
                if error.reason not in {Reason.KEY_REUSED, Reason.NOT_FOUND} or idempotency_key is None:
                    raise
            else:
                return turn.question.id, turn.context
        return None


def _read_message(message: Json) -> HeldMessage:
    """Return the words and the calls of a message. Content of an unknown form has no words; the model may judge it."""
    role, content = message["role"], message.get("content")
    text = join_parts(content, by_assistant=role == "assistant")[0] if isinstance(content, list) else content
    # JSON can hold half of a surrogate pair, but UTF-8 cannot.
    text = text.encode(errors="replace").decode() if isinstance(text, str) and text.strip() else NO_WORDS
    if role == "user" and (attachments := _ATTACHMENTS.match(text)):
        text = text[attachments.end() :] or "[file]"
    calls = {name: message[name] for name in ("tool_calls", "function_call") if message.get(name)}
    return HeldMessage.model_construct(role=role, text=text, metadata=calls or None)


def _is_asked_again(history: HeldHistory, questions: Sequence[int]) -> bool:
    """Tell whether a history ends with a standing question, as in a retry or a regeneration, and not with its equal.

    A lone question must be the last stored one: a client that sends no history may well repeat its first question.
    """
    if history.states[-1] != "stored":
        return False
    is_last = history.matches[-1] is _list_stored_questions(history)[-1]
    return is_last or (len(questions) > 1 and _is_in_place(history, questions))


def _is_in_place(history: HeldHistory, questions: Sequence[int]) -> bool:
    """Tell whether the newest question is stored as the last one, or after the same question as in the history."""
    match, stored = history.matches[-1], _list_stored_questions(history)
    if match is None:
        return False
    if len(questions) == 1:
        return match is stored[0] or match is stored[-1]
    previous = history.matches[questions[-2]]
    return match is stored[-1] or (previous is not None and stored.index(previous) + 1 == stored.index(match))


def _list_stored_questions(history: HeldHistory) -> list[MessageRow]:
    return [row for row in history.rows if row["role"] == "USER"]


def _find_interrupted(held: Sequence[HeldMessage], history: HeldHistory) -> str | None:
    """Return the id of the previous question if only the client has a reply to it, such as one that was stopped."""
    has_reply = False
    for message, row in zip(held[-2::-1], history.matches[-2::-1], strict=True):
        if message.role == "user":
            if row is None or not has_reply or any(other.get("question") == row["id"] for other in history.rows):
                return None
            return row["id"]
        has_reply |= message.text != NO_WORDS or bool(message.metadata)
    return None


def _count_skipped(history: HeldHistory) -> int:
    """Count the messages from the oldest one that the request repeats. They include the branches left by edits."""
    first = min((row["number"] for row in history.matches if row), default=None)
    return 0 if first is None else min(max(row["number"] for row in history.rows) + 1 - first, MAX_LIMIT)


def _hide_message(message: Json) -> Json:
    """Return a placeholder that keeps the history valid: it has the message's role, and the ids of its calls."""
    hidden = {"role": message["role"], "content": GAP}
    hidden |= {"tool_call_id": message["tool_call_id"]} if "tool_call_id" in message else {}
    if isinstance(calls := message.get("tool_calls"), list) and calls:
        hidden["tool_calls"] = [_hide_arguments(call) for call in calls]
    return hidden


def _hide_arguments(call: Any) -> Any:
    match call:
        case {"function": Mapping() as function}:
            return {**call, "function": {**function, "arguments": "{}"}}
        case {"custom": Mapping() as custom}:
            return {**call, "custom": {**custom, "input": GAP}}
        case _:
            return call
