"""List the tool calls that may have relied on undone data, so that a person can check their effects."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection

from mnemolog.domain.chat.bookkeeping import STEP_NOTE
from mnemolog.domain.chat.steps import pair_steps, read_all_calls
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.domain.values.times import to_text
from mnemolog.service.corrections.undo_models import SHOWN_CHARACTERS, Abandonment, UndoAction, describe_row
from mnemolog.service.corrections.undo_selection import Selection
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports


async def find_actions(ports: Ports, tenant: str, selection: Selection) -> list[UndoAction]:
    """Return the tool calls affected by an undo, oldest first. The list is empty for a reversal or an edit."""
    if selection.request.of or isinstance(selection.request, Abandonment):
        return []

    rows = {row["id"]: row for row in (*selection.messages, *selection.reached)}
    rows |= {row["id"]: row for row in await _find_callers(ports, tenant, rows.values())}

    actions = []
    for row in sorted(rows.values(), key=lambda row: (row["created"], row["number"])):
        await asyncio.sleep(0)
        actions += _describe_calls(row)
    return actions


async def _find_callers(ports: Ports, tenant: str, rows: Collection[MessageRow]) -> list[MessageRow]:
    """Find the replies that made the tool calls whose results are in `rows`, unless they are in `rows` too."""
    turns: dict[str | None, list[MessageRow]] = defaultdict(list)
    for row in sorted(rows, key=lambda row: row["number"]):
        turns[row.get("question")].append(row)

    callers = []
    for question_id, replies in turns.items():
        await asyncio.sleep(0)
        lone_results = [row for row, call, _ in pair_steps(replies) if call is None]
        if question_id is not None and lone_results:
            lone_ids = {row["id"] for row in lone_results}
            turn = await _read_turn_until(ports, tenant, lone_results[-1])
            callers += [reply for reply, _, result in pair_steps(turn) if result and result["id"] in lone_ids]
    return callers


async def _read_turn_until(ports: Ports, tenant: str, last: MessageRow) -> list[MessageRow]:
    questions = await ports.provenance.read_messages(tenant, [last["question"]])
    if not questions:
        return []

    chat = Filter(last["agent"], last["invoker"], last["group"])
    replies = []
    async for row in iterate_rows(ports.queries.messages, tenant, chat, PageEnd(questions[0]["created"], "")):
        if row["number"] > last["number"]:
            break
        if row.get("question") == last["question"]:
            replies.append(row)
    return replies


def _describe_calls(row: MessageRow) -> list[UndoAction]:
    calls: list[tuple[str, str | None, str]] = [*read_all_calls(row)]  # each call's id, tool and arguments
    # The OpenAI-compatible route stores only the calls' ids, in a hidden message (`turns/step_notes.py`).
    match read_metadata(row, STEP_NOTE):
        case {"calls": [*call_ids]}:
            calls += [(str(call_id), None, "") for call_id in call_ids]
        case {"call": str(call_id)}:
            calls.append((call_id, None, ""))
        case _:
            pass
    if not calls:
        return []

    fields = describe_row(row) | {"created": to_text(row["created"])}
    return [
        UndoAction(**fields | {"text": arguments[:SHOWN_CHARACTERS]}, call=call_id, tool=tool)
        for call_id, tool, arguments in calls
    ]
