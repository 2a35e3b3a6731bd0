"""Withdraw an answer that repeats something which was undone or erased while its model was writing.

No plan can list such an answer, because it is stored afterwards. It would bring the text back into every later prompt.
The answer to a question that was itself taken back goes in any case.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from mnemolog.domain.aggregates.message import Given
from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.ports.queries import MessageRow, get_version
from mnemolog.domain.values.ids import proposal_id
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.projections.words.telling import find_telling_words
from mnemolog.service.context import Context
from mnemolog.service.conversation_models import Message
from mnemolog.service.ports import Ports

_COMPARED_CHARACTERS = 100_000


class _TakenBack(NamedTuple):
    """The `undo` that has taken something back, or None if it is erased; and the `text` that it has now."""

    undo: str | None
    text: str = ""


async def withdraw_late_echo(
    ports: Ports, ctx: Context, question: MessageRow, answer: Message, given: Sequence[Given], texts: Mapping[str, str]
) -> Message:
    """Return a stored answer, withdrawn if it is an echo. `texts` are what it was given: erased ones are gone here."""
    versions = {item.id: item.version for item in given if item.id in texts} | {question["id"]: 1}
    taken_back = await _find_taken_back(ports, ctx.tenant, question["invoker"], versions)
    if answer.withdrawn or not taken_back:
        return answer
    own_words = _find_words(answer.text) - _find_words(question["content"]) - _find_words(question["invoker"])
    undo_ids = [
        source.undo
        for identifier, source in taken_back.items()
        if identifier == question["id"] or own_words & (_find_words(texts[identifier]) - _find_words(source.text))
    ]
    if not undo_ids:
        return answer
    # The answer joins its source's undo, so a reversal brings both back. An echo of erased text must never come back.
    undo_id = (all(undo_ids) and undo_ids[0]) or proposal_id("echo", answer.id)
    target = UndoTarget(agent=question["agent"], invoker=question["invoker"], undo=undo_id)
    command = Undo(target=target, parts=(SetWithdrawn(message=answer.id, withdrawn=True),))
    (result,) = await ports.bus.send_many(replace(ctx, idempotency_key=None, request_bytes=None), [command])
    return answer if isinstance(result, Rejected) else answer.model_copy(update={"withdrawn": True})


async def _find_taken_back(ports: Ports, tenant: str, user: str, versions: Mapping[str, int]) -> dict[str, _TakenBack]:
    """Other people's things count as erased, so that the result tells nothing about them."""
    provenance = ports.provenance
    messages = {row["id"]: row for row in await provenance.read_messages(tenant, versions) if row["invoker"] == user}
    others = versions.keys() - messages.keys()
    memories = {row["id"]: row for row in await provenance.read_memories(tenant, others) if row["invoker"] == user}
    taken_back = dict.fromkeys(others - memories.keys(), _TakenBack(None))
    taken_back |= {row["id"]: _TakenBack(row.get("undo")) for row in messages.values() if row.get("withdrawn")}
    changed = [identifier for identifier, row in memories.items() if get_version(row) > versions[identifier]]
    for identifier, facts in (await ports.audits.read_memories(tenant, changed) if changed else {}).items():
        later = [getattr(fact.payload, "undo", None) for fact in facts if fact.version >= versions[identifier]]
        if undo_ids := [*filter(None, later)]:
            row = memories[identifier]
            taken_back[identifier] = _TakenBack(undo_ids[-1], "" if row.get("retired") else row["content"])
    return taken_back


def _find_words(text: str) -> set[str]:
    return find_telling_words(text[:_COMPARED_CHARACTERS])
