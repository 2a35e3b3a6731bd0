"""Record that a tool ran when its call or result is erased, so that a model does not run it again.

The record is a note in the call's turn. It omits the call's name and id, since either may be the data being erased. It
is stored before the erasure and only takes effect once the call or result is gone, so a crash in between is safe.

An OpenAI Agents SDK session builds its prompt from the listed messages, so its notes also need visible text.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Sequence
from functools import partial

from mnemolog.domain.aggregates.message import AddMessages, Conversation, NewMessage
from mnemolog.domain.chat.bookkeeping import ERASED_STEP, is_sdk_item
from mnemolog.domain.chat.call_blocks import BLOCK_END, BLOCK_START, format_erased_outcome
from mnemolog.domain.chat.result_messages import separate_results
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import find_failure, is_step, pair_steps, read_erased_step, read_finished
from mnemolog.domain.chat.transcript import split_turns
from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.projections.words.long_texts import process_rows
from mnemolog.service.context import Context
from mnemolog.service.echoes.readers import make_filter
from mnemolog.service.models import parse_metadata
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports


async def store_erased_step_notes(ports: Ports, ctx: Context, erased: Sequence[MessageRow]) -> None:
    """Store a note for each tool call whose result is being erased, or that is being erased and has no result.

    Calls whose question is erased too are skipped. A rejected note is ignored, because it must not block the erasure.
    """
    steps: dict[Filter, list[MessageRow]] = defaultdict(list)
    for row in await process_rows(erased, partial(_select_steps, erased)):
        steps[make_filter(row)].append(row)

    erased_ids = {row["id"] for row in erased}
    for own_steps in steps.values():
        rows = await _read_turns(ports, ctx.tenant, own_steps)
        commands = await process_rows(rows, partial(_make_commands, rows, erased_ids))
        await ports.bus.send_steps(ctx.lift_restriction(), commands)


def _select_steps(rows: Sequence[MessageRow]) -> list[MessageRow]:
    return [row for row in separate_results(rows) if is_step(row) or read_finished(row)]


async def _read_turns(ports: Ports, tenant: str, steps: Sequence[MessageRow]) -> list[MessageRow]:
    """Return a conversation's messages, starting at the earliest turn that contains one of these tool steps."""
    oldest = min(steps, key=lambda row: row["number"])
    named = await ports.provenance.read_messages(tenant, {row["question"] for row in steps if "question" in row})
    starts = [row for row in named if make_filter(row) == make_filter(oldest)]
    starts.append(await ports.provenance.find_question(tenant, oldest) or oldest)

    first = min(starts, key=lambda row: row["number"])
    after = PageEnd(first["created"], "")
    return [row async for row in iterate_rows(ports.queries.messages, tenant, make_filter(first), after)]


def _make_commands(rows: Sequence[MessageRow], erased_ids: Container[str]) -> list[AddMessages]:
    """Build the commands that store the notes. Turns whose question is being erased are skipped."""
    target = Conversation(agent=rows[0]["agent"], invoker=rows[0]["invoker"], group=rows[0]["group"])
    turns = split_turns(separate_results(rows))
    staying = [turn for turn in turns if turn[0]["role"] == "USER" and turn[0]["id"] not in erased_ids]
    return [AddMessages(target=target, parts=(note,)) for turn in staying for note in _make_notes(turn, erased_ids)]


def _make_notes(turn: Sequence[MessageRow], erased_ids: Container[str]) -> Iterator[NewMessage]:
    """Yield placeholder notes for a turn's erased tool calls. Calls whose result is kept do not need one."""
    counts = Counter[str]()
    for reply, _, result in pair_steps(turn):
        # A note identifies its call by the reply's id and the call's index within that reply.
        place = counts[reply["id"]]
        counts[reply["id"]] += 1

        earlier_note = read_erased_step(result) if result else None
        leaves_session = reply["id"] in erased_ids and is_sdk_item(parse_metadata(reply["metadata"]))
        loses_record = (result or reply)["id"] in erased_ids
        note_needs_text = earlier_note and leaves_session
        if not (loses_record or note_needs_text):
            continue

        outcome = earlier_note.outcome if earlier_note else _name_outcome(result)
        line = f"{BLOCK_START}a tool {format_erased_outcome(outcome)}{BLOCK_END}"
        yield NewMessage(
            role="TOOL",
            content=line if leaves_session else NO_WORDS,
            metadata={ERASED_STEP: {"reply": reply["id"], "place": place, "outcome": outcome}},
            question=turn[0]["id"],
        )


def _name_outcome(result: MessageRow | None) -> str:
    if result is None:
        return "unknown"
    return find_failure(result) or "returned"
