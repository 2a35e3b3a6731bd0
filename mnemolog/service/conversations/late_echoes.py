"""Withdraw an answer that repeats something which was undone or erased while its model was writing.

No plan can list such an answer, because it is stored afterwards. It would bring the text back into every later prompt.
The answer to a question that was itself taken back goes in any case.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.ports.queries import MessageRow, get_version
from mnemolog.domain.speech import strip_machinery
from mnemolog.domain.values.ids import proposal_id
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.projections.words.repeats import Reply, Statement, list_statements
from mnemolog.service.context import Context
from mnemolog.service.conversations.models import Message
from mnemolog.service.corrections.echoes import read_habits
from mnemolog.service.ports import Ports

_COMPARED_CHARACTERS = 100_000


class _TakenBack(NamedTuple):
    """The `undo` that has taken something back, or None if it is erased; and its text when it was given, and now."""

    undo: str | None
    given_text: str | None = None
    current_text: str = ""
    by_assistant: bool = False
    created: int | None = None

    def list_statements(self, text: str) -> list[Statement]:
        current_text = self.current_text[:_COMPARED_CHARACTERS]
        return list_statements(text[:_COMPARED_CHARACTERS], by_assistant=self.by_assistant, current_text=current_text)


async def withdraw_late_echo(
    ports: Ports, ctx: Context, question: MessageRow | None, answer: Message, texts: Mapping[str, str | None]
) -> Message:
    """Return a stored answer, withdrawn if it is an echo.

    An erased source is gone here, so it counts only if the caller names it in `texts`. If the caller has no text for it
    either, nothing can show that the answer is free of it.
    """
    question_texts = {question["id"]: strip_machinery(question["content"])} if question else {}
    versions: dict[str, set[int]] = {identifier: set() for identifier in (*texts, *question_texts)}
    for given in answer.given or ():
        versions.setdefault(given.id, set()).add(given.version)
    taken_back = await _find_taken_back(ports, ctx.tenant, answer.user, versions)
    if answer.withdrawn or not taken_back:
        return answer
    reply = Reply(
        answer.text[:_COMPARED_CHARACTERS], "".join(question_texts.values())[:_COMPARED_CHARACTERS], answer.user
    )
    times = [source.created for source in taken_back.values() if source.created is not None]
    since = min(times, default=question["created"] if question else ports.clock())
    habits = await read_habits(
        ports, ctx.tenant, (answer.agent, answer.user), since, {*question_texts, *taken_back, answer.id}
    )

    def is_repeated(identifier: str, source: _TakenBack) -> bool:
        text = source.given_text or texts.get(identifier)
        if text is None:
            return identifier in texts
        matches = reply.find_matches(source.list_statements(text), habits)
        return any(match.is_echo(reversible=source.undo is not None) for match in matches)

    undo_ids = [
        source.undo
        for identifier, source in taken_back.items()
        if identifier in question_texts or is_repeated(identifier, source)
    ]
    if not undo_ids:
        return answer
    # The answer joins its source's undo, so a reversal brings both back. An echo of erased text must never come back.
    undo_id = (all(undo_ids) and undo_ids[0]) or proposal_id("echo", answer.id)
    target = UndoTarget(agent=answer.agent, invoker=answer.user, undo=undo_id)
    command = Undo(target=target, parts=(SetWithdrawn(message=answer.id, withdrawn=True),))
    (result,) = await ports.bus.send_many(replace(ctx, idempotency_key=None, request_bytes=None), [command])
    return answer if isinstance(result, Rejected) else answer.model_copy(update={"withdrawn": True})


async def _find_taken_back(
    ports: Ports, tenant: str, user: str, versions: Mapping[str, set[int]]
) -> dict[str, _TakenBack]:
    """Other people's things count as erased, so that the result tells nothing about them."""
    provenance = ports.provenance
    messages = {row["id"]: row for row in await provenance.read_messages(tenant, versions) if row["invoker"] == user}
    other_ids = versions.keys() - messages.keys()
    memories = {row["id"]: row for row in await provenance.read_memories(tenant, other_ids) if row["invoker"] == user}
    taken_back = dict.fromkeys(other_ids - memories.keys(), _TakenBack(None))
    taken_back |= {
        row["id"]: _TakenBack(row.get("undo"), row["content"], "", row["role"] != "USER", row["created"])
        for row in messages.values()
        if row.get("withdrawn")
    }
    changed_ids = [
        row["id"] for row in memories.values() if any(get_version(row) > given for given in versions[row["id"]])
    ]
    for identifier, facts in (await ports.audits.read_memories(tenant, changed_ids) if changed_ids else {}).items():
        later_undos = [
            getattr(fact.payload, "undo", None) for fact in facts if fact.version >= min(versions[identifier])
        ]
        if undo_ids := [*filter(None, later_undos)]:
            row = memories[identifier]
            texts_by_version = [
                (fact.version, text) for fact in facts if (text := getattr(fact.payload, "content", None))
            ]
            given_text = "\n".join(_find_text(texts_by_version, version) for version in sorted(versions[identifier]))
            current_text = "" if row.get("retired") else row["content"]
            taken_back[identifier] = _TakenBack(undo_ids[-1], given_text, current_text, created=row["created"])
    return taken_back


def _find_text(texts_by_version: list[tuple[int, str]], version: int) -> str:
    """Return the text of a memory's version. Versions count from 1, but the facts that wrote the texts from 0."""
    return next((text for number, text in reversed(texts_by_version) if number < version), "")
