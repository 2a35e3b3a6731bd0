"""One turn of a chat: store a question and gather its prompt, then store the answer with what it was given."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any

from mnemolog.domain.aggregates.message import DeleteMessage, Given, MessageTarget
from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.model_apis.messages import convert_reply
from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.domain.speech import NO_WORDS, strip_machinery
from mnemolog.domain.values.ids import make_id, proposal_id, slot_in, time_in
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.service.context import Context
from mnemolog.service.conversations.late_echoes import withdraw_late_echo
from mnemolog.service.conversations.models import ConversationName, Message, MessageId, NewMessage, NewMessages
from mnemolog.service.conversations.use_cases import Conversations
from mnemolog.service.errors import ServiceError, invalid_argument, not_found_error
from mnemolog.service.models import parse_request
from mnemolog.service.ownership import normalize_id
from mnemolog.service.paging import MAX_LIMIT, PAGE_BYTES, measure_row
from mnemolog.service.recall.models import ContextOptions, ContextRequest, TurnContext
from mnemolog.service.recall.use_cases import Recall
from mnemolog.service.turns import pairs
from mnemolog.service.turns.models import (
    BegunTurn,
    NewAnswer,
    PromptOptions,
    Regeneration,
    Replacement,
    TurnEnd,
    TurnStart,
)
from mnemolog.service.turns.prompt import build_prompt
from mnemolog.service.use_case import UseCases, use_case

_MESSAGE = "message"
_ANSWER_KEY = "answer"
_REPLACEMENT_KEY = "replacement"
_NO_QUESTION = "this message has no question, or its question was erased or undone"


class Turns(UseCases):
    """The use cases of a turn. Nothing is kept between its two calls but the question."""

    @use_case()
    async def begin(self, ctx: Context, request: TurnStart) -> BegunTurn:
        """Store a question, and return the messages for a model. A repeat also has its answer, if that is stored."""
        fields = {"role": "user", "content": request.question, "title": request.title}
        new = parse_request(NewMessage, _add_caller_fields(request, fields))
        start_time = self.ports.clock()
        # The context comes first, so a refused option stores nothing, and no search waits for the question's vector.
        context = await self._recall(ctx, request, new.text, max(request.recent, request.skip_last))
        question = await self._append(ctx, request, new)
        answer = None
        if ctx.idempotency_key and (row := await self.ports.queries.message(ctx.tenant, question.id)):
            answer = pairs.choose_answer(await pairs.read_answers(self.ports, ctx.tenant, row))
            is_repeat = row["created"] < start_time
            if answer is None and is_repeat and await self._is_key_spent(ctx, _ANSWER_KEY, row):
                # The first request may have finished just now.
                answer = pairs.choose_answer(await pairs.read_answers(self.ports, ctx.tenant, row))
                if answer is None:
                    raise _make_spent_key_error()
        return await self._make_turn(ctx, request, question, request.question, context, answer)

    @use_case()
    async def finish(self, ctx: Context, request: TurnEnd) -> Message:
        """Store the answer to a question. A repeat with the same idempotency key returns the stored answer.

        If the question was regenerated meanwhile, that answer stays, and is returned.
        """
        message = await self._read_message(ctx, request, request.id)
        question = await pairs.read_question(self.ports, ctx.tenant, message) or message
        regenerated = await pairs.read_regenerated(self.ports, ctx.tenant, question)
        if regenerated is None:
            answer = await self._store_answer(ctx, request, question, _ANSWER_KEY)
            # A regeneration erases only the answers before its own, so one that came in between has missed this one.
            regenerated = await pairs.read_regenerated(self.ports, ctx.tenant, question)
            if regenerated is None or regenerated["number"] >= answer.number:
                return answer
            await self._remove_answer(ctx, question, answer.id)
        return Message.from_row(regenerated)

    @use_case(erases=True)
    async def regenerate(self, ctx: Context, request: Regeneration) -> BegunTurn:
        """Return the turn of a stored question or answer again. The old answer stays until a new one replaces it."""
        message = await self._read_replaced(ctx, request)
        answer = await self._find_replacement(ctx, request)
        question = await pairs.read_question(self.ports, ctx.tenant, message)
        if question is None or question.get("withdrawn") or not (text := strip_machinery(question["content"])):
            raise ServiceError(Reason.NOT_FOUND, _NO_QUESTION)
        if answer is None and message is question and await self._is_key_spent(ctx, _REPLACEMENT_KEY, question):
            answer = await self._find_replacement(ctx, request)  # The first request may have finished just now.
            if answer is None:
                raise _make_spent_key_error()
        if answer and answer["question"] != question["id"]:
            raise ServiceError(Reason.KEY_REUSED, "this Idempotency-Key has regenerated another answer; use a new key")
        replaces = []
        if answer:  # The first call may have been cut off between storing the new answer and erasing the old one.
            await self._remove_replaced(ctx, Message.from_row(answer), question, [request.id.lower()])
        elif message is not question:
            replaces = [message["id"]]
        elif old_answer := pairs.choose_answer(await pairs.read_answers(self.ports, ctx.tenant, question)):
            replaces = [old_answer["id"]]
        # The context leaves out the old answer, and all that was said after it.
        later = await pairs.count_later(self.ports, ctx.tenant, question)
        context = await self._recall(ctx, request, text, min(request.recent + 1 + later, MAX_LIMIT))
        turn = await self._make_turn(ctx, request, Message.from_row(question), text, context, answer)
        return turn.model_copy(update={"replaces": replaces})

    @use_case(erases=True)
    async def replace_answer(self, ctx: Context, request: Replacement) -> Message:
        """Store another answer to a question, and then erase the earlier ones."""
        question = await pairs.read_question(self.ports, ctx.tenant, await self._read_replaced(ctx, request))
        if question is None:
            raise ServiceError(Reason.NOT_FOUND, _NO_QUESTION)
        answer = await self._store_answer(ctx, request, question, _REPLACEMENT_KEY)
        await self._remove_replaced(ctx, answer, question, [request.id.lower(), *request.replaces])
        return answer

    # ---- the prompt --------------------------------------------------------------------------------------------------

    async def _recall(self, ctx: Context, request: PromptOptions, query: str, skip_last: int) -> TurnContext:
        options = {name: getattr(request, name) for name in ContextOptions.model_fields}
        context_request = ContextRequest(query=query, conversation=request.name, skip_last=skip_last, **options)
        return await Recall(self.ports).context(ctx, context_request)

    async def _make_turn(
        self,
        ctx: Context,
        request: PromptOptions,
        question: Message,
        content: str | list[Any],
        context: TurnContext,
        answer: MessageRow | None,
    ) -> BegunTurn:
        rows = await self._read_recent(ctx, question, request.recent)
        return BegunTurn(
            question=question,
            context=context,
            messages=build_prompt(request.instructions, context.text, rows, content),
            given=[Given(id=item.id, version=item.version) for item in context.items],
            answer=Message.from_row(answer) if answer else None,
        )

    async def _read_recent(self, ctx: Context, question: Message, count: int) -> Sequence[MessageRow]:
        """Return the messages before a question, and their later answers. Beyond a page's bytes, the oldest go."""
        if not count or not question.number:
            return []
        conversation = Filter(question.agent, question.user, question.conversation)
        rows = await self.ports.queries.latest_messages(ctx.tenant, conversation, count + 1)
        if rows and (later := rows[-1]["number"] - question.number) > 0:  # This is a repeat, or another has written.
            rows = await self.ports.queries.latest_messages(ctx.tenant, conversation, min(count + 1 + later, MAX_LIMIT))
        earlier_ids = {row["id"] for row in rows if row["number"] < question.number}
        rows = [row for row in rows if row["id"] in earlier_ids or row.get("question") in earlier_ids][-count:]
        size = sum(map(measure_row, rows))
        while size > PAGE_BYTES:
            size -= measure_row(rows.pop(0))
        self.ports.record_usage(ctx, "list", len(rows), agent=question.agent, invoker=question.user)
        return rows

    # ---- the answer --------------------------------------------------------------------------------------------------

    async def _read_message(self, ctx: Context, conversation: ConversationName, identifier: str) -> MessageRow:
        """An answer would bring back a conversation, or a person, that was erased while the model was writing."""
        row = await Conversations(self.ports).get_row(replace(ctx, usage="off"), identifier)
        if pairs.make_filter(row) != _make_filter(ctx, conversation):
            raise not_found_error(_MESSAGE)
        return row

    async def _read_replaced(self, ctx: Context, request: Regeneration | Replacement) -> MessageRow:
        """Return the message that a regeneration names, or the answer that has replaced it under the same key."""
        try:
            return await self._read_message(ctx, request, request.id)
        except ServiceError:
            if replacement := await self._find_replacement(ctx, request):
                return replacement
            raise

    async def _is_key_spent(self, ctx: Context, key_part: str, question: MessageRow) -> bool:
        """Tell whether this call's key has stored an answer, which may be erased by now.

        Only the sequencer still knows. It is sent a command under that key which it must refuse in any case: for the
        key if that is spent, and else because no message has the id. A refusal spends no key.
        """
        if ctx.idempotency_key is None:
            return False
        unused_id = make_id(0, slot_in(question["id"]), self.ports.entropy(32), 0)
        probe = DeleteMessage(target=MessageTarget(message=unused_id))
        (result,) = await self.ports.bus.send_many(_extend_key(ctx, key_part), [probe])
        return isinstance(result, Rejected) and result.reason is Reason.KEY_REUSED

    async def _store_answer(self, ctx: Context, request: TurnEnd, question: MessageRow, key_part: str) -> Message:
        try:
            reply = convert_reply(request.answer)
        except ValueError as error:
            raise invalid_argument(str(error), "answer") from None
        fields = {**reply, "given": request.given, "question": question["id"]}
        fields |= {"regenerated": True} if key_part == _REPLACEMENT_KEY else {}
        new = parse_request(NewAnswer, _add_caller_fields(request, fields))
        has_words = new.text != NO_WORDS
        # A reply that only calls a tool must not use up the key of the answer that follows it.
        keyed_ctx = _extend_key(ctx, key_part if has_words else f"{key_part} without words")
        try:
            answer = await self._append(keyed_ctx, request, new)
        except ServiceError as error:
            # A repeated turn may have asked its model again, and its first answer may have been replaced since.
            if error.reason not in {Reason.KEY_REUSED, Reason.NOT_FOUND}:
                raise
            answers = await pairs.read_answers(self.ports, ctx.tenant, question)
            command_ids = {row.get("command") for row in answers}
            # Earlier releases have not recorded the command, and have replaced no answers.
            is_repeat = self.ports.bus.make_id(keyed_ctx) in command_ids or (
                None in command_ids and key_part == _ANSWER_KEY
            )
            if not answers or (error.reason is Reason.KEY_REUSED and not is_repeat):
                raise
            answer = Message.from_row(pairs.choose_answer(answers) or answers[0])
        # The check follows the write, so an undo either finds the answer or is seen here.
        return await withdraw_late_echo(self.ports, ctx, question, answer, request.texts)

    async def _append(self, ctx: Context, conversation: ConversationName, new: NewMessage) -> Message:
        conversation_fields = conversation.model_dump(include={"name", "user", "agent"})
        added = await Conversations(self.ports).append(ctx, NewMessages(**conversation_fields, messages=[new]))
        if not added.items:
            raise ServiceError(Reason.NOT_FOUND, "the message was added, and has been erased since")
        return added.items[0]

    async def _find_replacement(self, ctx: Context, request: Regeneration | Replacement) -> MessageRow | None:
        """Return the answer that an earlier call with this key has led to. The message that it names may be gone."""
        if ctx.idempotency_key is None:
            return None
        command_id = self.ports.bus.make_id(_extend_key(ctx, _REPLACEMENT_KEY))
        after = PageEnd(time_in(normalize_id(request.id, _MESSAGE)), "")
        async for row in pairs.iterate_after(self.ports, ctx.tenant, _make_filter(ctx, request), after):
            if row.get("command") == command_id:
                return row
        return None

    async def _remove_replaced(
        self, ctx: Context, answer: Message, question: MessageRow, named_ids: Collection[str]
    ) -> None:
        """Erase the earlier answers that name the question, and those in `named_ids`, if the new one can stand."""
        if answer.withdrawn or not answer.text:
            return
        after = PageEnd(question["created"], question["id"])
        old_ids = [
            row["id"]
            async for row in pairs.iterate_after(self.ports, ctx.tenant, pairs.make_filter(question), after)
            if row["role"] == "ASSISTANT" and row["number"] < answer.number
            if row.get("question") == question["id"] or ("question" not in row and row["id"] in named_ids)
        ]
        for old_id in old_ids:
            await self._remove_answer(ctx, question, old_id)

    async def _remove_answer(self, ctx: Context, question: MessageRow, answer_id: str) -> None:
        unkeyed_ctx = replace(ctx, idempotency_key=None, request_bytes=None)
        try:
            await Conversations(self.ports).delete_message(unkeyed_ctx, MessageId(id=answer_id))
        except ServiceError as error:
            if error.reason is Reason.HELD:  # A legal hold keeps it, but no model need see it again.
                undo_id = proposal_id("replaced", answer_id)
                target = UndoTarget(agent=question["agent"], invoker=question["invoker"], undo=undo_id)
                command = Undo(target=target, parts=(SetWithdrawn(message=answer_id, withdrawn=True),))
                await self.ports.bus.send_many(unkeyed_ctx, [command])
            elif error.reason is not Reason.NOT_FOUND:
                raise


def _make_spent_key_error() -> ServiceError:
    detail = "the answer under this Idempotency-Key has been erased or replaced since; use a new key to ask again"
    return ServiceError(Reason.NOT_FOUND, detail)


def _make_filter(ctx: Context, conversation: ConversationName) -> Filter:
    return Filter(conversation.agent, ctx.principal.require_user(conversation.user), conversation.name)


def _extend_key(ctx: Context, part: str) -> Context:
    """A blank key stays blank, so that it is refused."""
    key = ctx.idempotency_key
    return replace(ctx, idempotency_key=f"{key}\n{part}" if key and key.strip() else key)


def _add_caller_fields(request: TurnStart | TurnEnd, fields: dict[str, Any]) -> dict[str, Any]:
    fields = {"name": request.speaker, **fields}
    if request.metadata is not None:
        fields["metadata"] = {**fields.get("metadata", {}), **request.metadata}
    return {name: value for name, value in fields.items() if value is not None}
