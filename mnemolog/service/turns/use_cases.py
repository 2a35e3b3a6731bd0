"""One turn of a chat: store a question and gather its prompt, then store the answer with what it was given."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mnemolog.domain.aggregates.message import Given
from mnemolog.domain.model_apis.messages import convert_reply
from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.domain.speech import NO_WORDS, extract_speech
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.context import Context
from mnemolog.service.conversations.late_echoes import withdraw_late_echo
from mnemolog.service.conversations.models import ConversationName, Message, NewMessage, NewMessages
from mnemolog.service.conversations.use_cases import Conversations
from mnemolog.service.errors import ServiceError, invalid_argument, not_found_error
from mnemolog.service.models import parse_request
from mnemolog.service.paging import MAX_LIMIT, PAGE_BYTES, measure_row
from mnemolog.service.recall.models import ContextOptions, ContextRequest
from mnemolog.service.recall.use_cases import Recall
from mnemolog.service.turns.models import BegunTurn, PromptMessage, TurnEnd, TurnStart
from mnemolog.service.use_case import UseCases, use_case


class Turns(UseCases):
    """The use cases of a turn. Nothing is kept between its two calls but the question."""

    @use_case()
    async def begin(self, ctx: Context, request: TurnStart) -> BegunTurn:
        """Store a question, and return the messages for a model: the context, the recent messages, the question."""
        new = _make_message(request, {"role": "user", "content": request.question, "title": request.title})
        options = {name: getattr(request, name) for name in ContextOptions.model_fields}
        skip_last = max(request.recent, request.skip_last)
        # The context comes first, so a refused option stores nothing, and no search waits for the question's vector.
        context = await Recall(self.ports).context(
            ctx, ContextRequest(query=new.text, conversation=request.name, skip_last=skip_last, **options)
        )
        question = await self._append(ctx, request, new)
        messages = [PromptMessage(role="system", content=context.text)] if context.text else []
        messages += await self._read_recent(ctx, question, request.recent)
        messages.append(PromptMessage(role="user", content=request.question))
        given = [Given(id=item.id, version=item.version) for item in context.items]
        return BegunTurn(question=question, context=context, messages=messages, given=given)

    @use_case()
    async def finish(self, ctx: Context, request: TurnEnd) -> Message:
        """Store the answer to a question. A repeat with the same idempotency key returns the first answer."""
        try:
            reply = convert_reply(request.answer)
        except ValueError as error:
            raise invalid_argument(str(error), "answer") from None
        new = _make_message(request, {**reply, "given": request.given})
        # An answer would bring back a conversation, or a person, that was erased while the model was writing.
        question = await Conversations(self.ports).get_row(replace(ctx, usage="off"), request.id)
        conversation = Filter(request.agent, ctx.principal.require_user(request.user), request.name)
        if Filter(question["agent"], question["invoker"], question["group"]) != conversation:
            noun = "message"
            raise not_found_error(noun)
        key = ctx.idempotency_key and f"{ctx.idempotency_key}\nanswer"
        try:
            answer = await self._append(replace(ctx, idempotency_key=key), request, new)
        except ServiceError as error:
            # A repeated turn asks its model again, and may get another answer or another context.
            if error.reason is not Reason.KEY_REUSED:
                raise
            after = PageEnd(question["created"], question["id"])
            answers = await self.ports.queries.messages(
                ctx.tenant, replace(conversation, role="ASSISTANT"), 0, 1, after
            )
            if not answers:
                raise
            answer = Message.from_row(answers[0])
        # The check follows the write, so an undo either finds the answer or is seen here.
        return await withdraw_late_echo(self.ports, ctx, question, answer, request.texts)

    async def _append(self, ctx: Context, conversation: ConversationName, new: NewMessage) -> Message:
        conversation_fields = conversation.model_dump(include={"name", "user", "agent"})
        added = await Conversations(self.ports).append(ctx, NewMessages(**conversation_fields, messages=[new]))
        if not added.items:
            raise ServiceError(Reason.NOT_FOUND, "the message was added, and has been erased since")
        return added.items[0]

    async def _read_recent(self, ctx: Context, question: Message, count: int) -> list[PromptMessage]:
        """Return what a model may see of the messages before a question. Beyond a page's bytes, the oldest go."""
        if not count or not question.number:
            return []
        conversation = Filter(question.agent, question.user, question.conversation)
        rows = await self.ports.queries.latest_messages(ctx.tenant, conversation, count + 1)
        if rows and (later := rows[-1]["number"] - question.number) > 0:  # This is a repeat, or another has written.
            rows = await self.ports.queries.latest_messages(ctx.tenant, conversation, min(count + 1 + later, MAX_LIMIT))
        messages: list[PromptMessage] = []
        room = PAGE_BYTES
        for row in reversed([row for row in rows if row["number"] < question.number][-count:]):
            if (room := room - measure_row(row)) < 0:
                break
            if content := _extract_prompt(row):
                messages.append(PromptMessage.model_validate({"role": row["role"].lower(), "content": content}))
        self.ports.record_usage(ctx, "list", len(messages), agent=question.agent, invoker=question.user)
        return messages[::-1]


def _make_message(request: TurnStart | TurnEnd, fields: dict[str, Any]) -> NewMessage:
    message_fields = {"name": request.speaker, **fields}
    if request.metadata is not None:
        message_fields["metadata"] = {**fields.get("metadata", {}), **request.metadata}
    return parse_request(NewMessage, {name: value for name, value in message_fields.items() if value is not None})


def _extract_prompt(row: MessageRow) -> str:
    """Return what a model gets of a message. Model APIs refuse a tool's result without its call, so neither goes."""
    if row.get("withdrawn") or row["content"] == NO_WORDS:
        return ""
    return row["content"] if row["role"] == "SYSTEM" else extract_speech(row)
