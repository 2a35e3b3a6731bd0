"""Store a turn's steps (tool calls and their results) idempotently.

A step's key part (see `replies.py`) combines its role, its call ids, and the number of earlier steps that share both.
`turn.run` stores its replies with calls through `moves.py` instead.

In a long turn, we only read the last replies, and rely on the sequencer to recognize a retry. The whole turn
is read only for a retry, or if the calls lack unique ids.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import count
from typing import Any

from mnemolog.domain.chat.call_states import GIVEN_UP
from mnemolog.domain.chat.model_apis.calls import list_calls
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, Failure
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import (
    OWN_LIST,
    Call,
    extract_calls,
    get_call_key,
    is_step,
    is_unfinished,
    pair_steps,
    read_calls,
)
from mnemolog.domain.ports.queries import MessageRow, PageEnd
from mnemolog.domain.values.ids import proposal_id
from mnemolog.domain.values.outcomes import Accepted, Reason
from mnemolog.service.context import Context
from mnemolog.service.conversations.models import Message, ToolCall
from mnemolog.service.conversations.writing import fit_message, send_messages
from mnemolog.service.errors import ServiceError, invalid_argument
from mnemolog.service.models import parse_metadata, parse_request
from mnemolog.service.ports import Ports
from mnemolog.service.turns import pairs
from mnemolog.service.turns.live_steps import drop_live_steps
from mnemolog.service.turns.models import NewAnswer
from mnemolog.service.turns.replies import Replies, Texts, extend_key

# Turns with fewer rows are read in full. For longer ones, only the last replies are read at first.
_SHORT_TURN_ROWS, _LAST_REPLIES = 12, 2


class StepWriter:
    """Stores the steps of one turn, and checks each against the `texts` in the model's prompt."""

    def __init__(self, ports: Ports, ctx: Context, question: MessageRow, texts: Texts | None = None) -> None:
        self._ports = ports
        self._ctx = ctx
        self._question = question
        self._texts = texts or {}
        self._replies = Replies(ports, ctx, question, texts)

    async def store_call(self, reply: NewAnswer, answer_part: str) -> Message:
        """Store a reply with tool calls. If the turn already has an answer, the reply is withdrawn."""
        step = await self._find_or_store_call(reply)
        return step.model_copy(update={"withdrawn": True}) if await self.withdraw_if_ended(step, answer_part) else step

    async def store_results(
        self, results: Mapping[str, str], failures: Mapping[str, Failure], *, is_whole: bool
    ) -> list[Message]:
        """Store tool results, keyed by call id or tool name.

        `is_whole` means that the model receives them untruncated. Raises ServiceError if the turn has calls, and a key
        matches none of them.
        """
        if real_result := await self._find_real_result(results):
            return [await self._replies.check_late(real_result)]

        replies = await self._read_short_turn()
        if replies is None:  # Avoid reading a long turn if each result matches exactly one recent call.
            last_ids = Counter(call.id for call in _list_runnable_calls(await self._read_last_replies()))
            if all(last_ids[key] == 1 for key in results):
                stored = await self._store_new_steps(self._make_results(results, failures, (), is_whole=is_whole))
                if stored:
                    return stored
            replies = await pairs.read_replies(self._ports, self._ctx.tenant, self._question)

        calls = _list_runnable_calls(replies)
        _check_result_keys(results, calls)

        names = {call.name for call in calls if not call.id}
        messages = self._make_results(results, failures, names, is_whole=is_whole)
        steps = [*filter(is_step, replies)]
        # If a call is still waiting, treat these as new results, even if an earlier call with the same id had identical
        # ones.
        is_awaited = any(call and call.key in results and result is None for _, call, result in pair_steps(steps))
        return await self._store_steps(messages, steps, {row["id"] for row in steps if is_awaited})

    async def drop_finished(self, calls: Sequence[ToolCall]) -> list[ToolCall]:
        """Filter out the open calls whose result was stored under this key and later erased."""
        if not calls or self._ctx.idempotency_key is None:
            return [*calls]

        command_ids = {row.get("command") for row in await self._read_steps()}
        unfinished = []
        for call in calls:
            # Find the first key part that has no stored result. If it was already used, that result was erased.
            parts = (_make_key_part("tool", nth, [call.id or call.name]) for nth in count())
            part = next(
                part for part in parts if command_ids.isdisjoint(self._ports.bus.list_ids(extend_key(self._ctx, part)))
            )
            if not await self._replies.is_key_spent(part):
                unfinished.append(call)
        return unfinished

    async def withdraw_if_ended(self, step: Message, answer_part: str) -> bool:
        """Withdraw a live step that follows its turn's answer, so that it is not run. Return whether that happened."""
        if step.withdrawn or not await self._follows_answer(step.id, answer_part):
            return False
        await self._replies.withdraw(step.id, "ended")
        return True

    async def check_new_steps(self, rows: Sequence[MessageRow], outcome: Accepted) -> list[Message]:
        """Check steps like `Replies.check_late`, at a cost independent of the turn's length."""
        texts = self._texts
        if not outcome.repeated:
            # Count the facts that did not add a message: versions count all facts, and message numbers only additions.
            other_fact_count = outcome.facts[0].version - rows[0]["number"]
            texts = await drop_live_steps(self._ports, self._ctx.tenant, self._question["id"], texts, other_fact_count)
        return [await self._replies.check_late(row, texts) for row in rows]

    async def _find_real_result(self, results: Mapping[str, str]) -> MessageRow | None:
        """If `results` gives up on a single call, return any real result that a slower attempt has since stored."""
        if [*results.values()] != [GIVEN_UP]:
            return None
        (call_id,) = results

        stored = [result for _, call, result in pair_steps(await self._read_steps()) if call and call.id == call_id]
        result = stored[-1] if stored else None
        if result is None or result["content"] == GIVEN_UP:
            return None
        # Ignore the placeholder of an erased result, which has no call key.
        return result if get_call_key(parse_metadata(result["metadata"])) == call_id else None

    def _make_results(
        self, results: Mapping[str, str], failures: Mapping[str, Failure], names: Container[str], *, is_whole: bool
    ) -> list[NewAnswer]:
        messages = []
        for key, text in results.items():
            marks: dict[str, Any] = {} if is_whole else {OWN_LIST: True}
            if key in failures:
                marks[FAILURE] = failures[key]
            fields = {"role": "tool", "question": self._question["id"], "text": text, "metadata": marks}
            messages.append(parse_request(NewAnswer, {**fields, "tool_name" if key in names else "tool_call_id": key}))
        return messages

    async def _find_or_store_call(self, reply: NewAnswer) -> Message:
        """Store a reply with calls, or return the one that an earlier attempt has stored."""
        replies = await self._read_short_turn()
        # Avoid reading a long turn if every call has an id that was not used recently.
        if replies is None:
            used_ids = {"", *(call.id for call in _list_runnable_calls(await self._read_last_replies()))}
            if used_ids.isdisjoint(call.id for call in extract_calls(reply.metadata)):
                stored = await self._store_new_steps([reply])
                if stored:
                    return stored[0]
            replies = await pairs.read_replies(self._ports, self._ctx.tenant, self._question)

        steps = [*filter(is_step, replies)]
        # An identical call is not a retry if the caller itself stored the earlier call's result.
        done_ids = {
            row["id"]
            for row, call, result in pair_steps(steps)
            if call and result and _is_known_to_caller(result, self._texts, needs_text=bool(call.id))
        }
        (step,) = await self._store_steps([reply], steps, done_ids)
        return step

    async def _follows_answer(self, step_id: str, answer_part: str) -> bool:
        """Return whether an answer was stored with this call's idempotency key before the given step."""
        if self._ctx.idempotency_key is None:
            return False
        step = await self._ports.queries.message(self._ctx.tenant, step_id)
        if step is None:
            return False

        answer_commands = self._ports.bus.list_ids(extend_key(self._ctx, answer_part))
        async with aclosing(pairs.iterate_before(self._ports, self._ctx.tenant, step)) as earlier_rows:
            async for row in earlier_rows:
                if row.get("command") in answer_commands:
                    return True
                # Stop at the question or the turn's last live call, since the turn was still open then.
                is_own_call = row.get("question") == step["question"] and row["role"] == "ASSISTANT" and is_step(row)
                if row["number"] <= self._question["number"] or (is_own_call and not row.get("withdrawn")):
                    break
        return False

    async def _store_new_steps(self, messages: Sequence[NewAnswer]) -> list[Message]:
        """Store steps without reading their turn. Return [] if their call ids were already used under this key."""
        keyed_ctx = extend_key(self._ctx, _make_key_part(messages[0].role, 0, _list_call_keys(messages)))
        chat = pairs.make_filter(self._question)
        try:
            rows, outcome = await send_messages(self._ports, keyed_ctx, chat, messages)
        except ServiceError as error:
            if error.reason is not Reason.KEY_REUSED:
                raise
            return []
        return [] if outcome.repeated else await self.check_new_steps(rows, outcome)

    async def _store_steps(
        self, messages: Sequence[NewAnswer], steps: Sequence[MessageRow], done_ids: Container[str]
    ) -> list[Message]:
        """Store steps under a key part derived from their call ids, or return those that an earlier attempt stored.

        Some servers restart their call numbering in each reply, so a different step with the same ids uses the next key
        part. So does a step that equals one in `done_ids`.
        """
        chat = pairs.make_filter(self._question)
        expected = [_describe_step(fit_message(new, chat).text, new.metadata) for new in messages]
        call_keys = _list_call_keys(messages)

        for nth in count():
            keyed_ctx = extend_key(self._ctx, _make_key_part(messages[0].role, nth, call_keys))
            command_ids = self._ports.bus.list_ids(keyed_ctx)
            if rows := [row for row in steps if row.get("command") in command_ids]:
                stored = [_describe_step(row["content"], parse_metadata(row["metadata"])) for row in rows]
                if rows[0]["id"] not in done_ids and all(step in expected for step in stored):
                    break  # This is a retry.
                continue  # Other steps used this key part.

            try:
                rows = await self._replies.append(keyed_ctx, messages)
                break
            except ServiceError as error:
                # If a concurrent attempt has used this key, try the next one.
                if error.reason is not Reason.KEY_REUSED:
                    raise

        return [await self._replies.check_late(row) for row in rows]

    async def _read_short_turn(self) -> list[MessageRow] | None:
        chat, after = pairs.make_filter(self._question), PageEnd(self._question["created"], self._question["id"])
        rows = await self._ports.queries.messages(self._ctx.tenant, chat, 0, _SHORT_TURN_ROWS, after)
        return pairs.select_replies(self._question, rows) if len(rows) < _SHORT_TURN_ROWS else None

    async def _read_last_replies(self) -> list[MessageRow]:
        """Return the model's last replies in the conversation, keeping only those from this turn."""
        replies = replace(pairs.make_filter(self._question), role="ASSISTANT")
        rows = await pairs.read_before(self._ports, self._ctx.tenant, replies, None, _LAST_REPLIES)
        return [row for row in rows if row.get("question") == self._question["id"]]

    async def _read_steps(self) -> list[MessageRow]:
        return [*filter(is_step, await pairs.read_replies(self._ports, self._ctx.tenant, self._question))]


def _check_result_keys(results: Mapping[str, str], calls: Sequence[Call]) -> None:
    """Raise ServiceError if the turn has calls, but a result does not match any of them."""
    keys = dict.fromkeys(call.key for call in calls)
    if calls and (unknown := results.keys() - keys):
        detail = f"this turn has no call {min(unknown)!r}; its last calls are {', '.join([*keys][-10:])}"
        raise invalid_argument(detail, "results")


def _make_key_part(role: str, nth: int, call_keys: Sequence[str]) -> str:
    return proposal_id(role, str(nth), *call_keys)


def _list_call_keys(messages: Sequence[NewAnswer]) -> list[str]:
    return [key for new in messages for key in _describe_step(new.text, new.metadata)[1]]


def _list_runnable_calls(replies: Iterable[MessageRow]) -> list[Call]:
    """Return the calls in replies.

    Unfinished replies count, since a program that parses them itself may run their calls.
    """
    calls: list[Call] = []
    for row in replies:
        if is_unfinished(row):
            calls += [Call(**call) for call in list_calls(parse_metadata(row["metadata"]))]
        else:
            calls += read_calls(row)
    return calls


def _is_known_to_caller(result: MessageRow, texts: Texts, *, needs_text: bool) -> bool:
    """Return whether the caller stored this result itself, rather than seeing it as a step of an earlier attempt.

    If its text was omitted, we cannot tell, and assume that it did unless `needs_text` is set.
    """
    if result["id"] not in texts:
        return False
    text = texts[result["id"]]
    return not needs_text if text is None else text == result["content"].replace(NO_WORDS, "")


def _describe_step(text: str, metadata: Mapping[str, Any] | None) -> tuple[str, list[str], list[str]]:
    calls = extract_calls(metadata)
    keys = [call.key for call in calls] or [get_call_key(metadata) or ""]
    return text, keys, [f"{call.name}({call.arguments})" for call in calls]
