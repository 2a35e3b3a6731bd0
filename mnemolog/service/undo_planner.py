"""Turn a selection into the steps of an undo, and into the changes and conflicts that its caller is shown."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from mnemolog.domain.aggregates import lineage
from mnemolog.domain.aggregates.memory import apply_change
from mnemolog.domain.aggregates.state import MemoryState
from mnemolog.domain.aggregates.undo import SetStanding, SetText, SetWithdrawn, Step, make_payload
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, is_edited
from mnemolog.domain.reversal import reverse
from mnemolog.domain.values.times import to_text
from mnemolog.service.ports import Ports
from mnemolog.service.undo_models import Action, UndoAnswer, UndoChange, UndoConflict
from mnemolog.service.undo_selection import Selection

_SHOWN = 1_000
"""Characters of each text in a plan."""

StepsByOwner = dict[tuple[str, str], list[Sequence[Step]]]
"""For each agent and person, the steps of one thing after another."""


class Planner:
    """Plans one undo. What has its id already is skipped, so an interrupted undo goes on where it was."""

    def __init__(self, ports: Ports, tenant: str, undo_id: str) -> None:
        self._ports, self._tenant, self.id = ports, tenant, undo_id
        self.message_steps: StepsByOwner = defaultdict(list)
        self.memory_steps: StepsByOwner = defaultdict(list)
        self.changes: dict[str, UndoChange] = {}
        self.conflicts: dict[str, UndoConflict] = {}
        self._tainted: dict[str, Collection[int]] = {}
        self._states: dict[str, MemoryState] = {}
        self._keys: set[Filter] = set()

    async def plan(self, selection: Selection) -> None:
        """Fill in the steps, changes and conflicts."""
        memories, messages = await self._ports.provenance.find_undone(self._tenant, self.id)
        done = {row["id"] for row in memories} | {row["id"] for row in messages}
        for message in selection.messages:
            self._plan_message(message, selection.request.of, done=message["id"] in done)
        planned = []
        for row in selection.memories:
            steps, conflict, self._tainted[row["id"]] = reverse(selection.facts[row["id"]], selection.covers)
            if conflict:
                self.conflicts[row["id"]] = UndoConflict(**_describe(row), reason="changed")
            if steps and row["id"] not in done:
                planned.append((row, steps, self._apply(row, steps)))
        planned.sort(key=lambda one: one[2].is_current(self._ports.clock()))  # first what frees a key
        for row, steps, state in planned:
            await self._plan_memory(row, steps, state)
        for row in {row["learned"]["lineage"]: row for row, _, _ in planned if "learned" in row}.values():
            await self._show_lineage(row)

    async def find_answers(self, user: str | None) -> list[UndoAnswer]:
        """Return the answers that were given any of it, oldest first; with `user`, only this person's."""
        found: dict[str, UndoAnswer] = {}
        for identifier in filter(self._tainted.get, self._tainted):
            for row in await self._ports.queries.messages(
                self._tenant, Filter(invoker=user, given=identifier), 0, None
            ):
                if given := [one["id"] for one in row["given"] if one["version"] in self._tainted.get(one["id"], ())]:
                    found[row["id"]] = UndoAnswer(**_describe(row), created=to_text(row["created"]), given=given)
        return sorted(found.values(), key=lambda answer: answer.created)

    def _plan_message(self, row: MessageRow, of: str | None, *, done: bool) -> None:
        withdrawn = row.get("withdrawn", False)
        if of is None:
            self._tainted[row["id"]] = {1}
        if done or (of is None and withdrawn):
            return
        if of is not None and row["undo"] != of:
            self.conflicts[row["id"]] = UndoConflict(**_describe(row), reason="changed")
            return
        step = SetWithdrawn(message=row["id"], withdrawn=not withdrawn)
        self.message_steps[row["agent"], row["invoker"]].append([step])
        self.changes[row["id"]] = UndoChange(**_describe(row), action="reinstate" if withdrawn else "withdraw")

    async def _plan_memory(self, row: MemoryRow, steps: Sequence[SetText | SetStanding], state: MemoryState) -> None:
        if "key" in row and state.is_current(self._ports.clock()) and not await self._claim_key(row):
            self.conflicts[row["id"]] = UndoConflict(**_describe(row), reason="key-taken")
            return
        self._states[row["id"]] = state
        self.memory_steps[row["agent"], row["invoker"]].append(steps)
        action: Action = "retire" if state.retired else "restore" if row.get("retired") else "update"
        shown = _describe(row)
        if isinstance(steps[0], SetText):
            shown |= {"text": steps[0].content[:_SHOWN], "before": shown["text"]}
        self.changes[row["id"]] = UndoChange(**shown, action=action)

    async def _claim_key(self, row: MemoryRow) -> bool:
        """Tell whether a memory's key is free for it after the steps so far."""
        key = Filter(row["agent"], row["invoker"], key=row["key"])
        holders = {one["id"] for one in await self._ports.queries.memories(self._tenant, key, 0, 1)}
        if key in self._keys or holders - {row["id"]} - self._states.keys():
            return False
        self._keys.add(key)
        return True

    async def _show_lineage(self, member: MemoryRow) -> None:
        """Add the changes that the decision will make by itself."""
        rows = {row["id"]: row for row in await self._ports.provenance.find_lineage(self._tenant, member)}
        states = {one: self._states.get(one) or _read_state(row) for one, row in rows.items()}
        for draft in lineage.settle(states):
            row, retired = rows[draft.subject], apply_change(states[draft.subject], draft.payload).retired
            if bool(retired) != bool(row.get("retired")):
                self.changes[row["id"]] = UndoChange(**_describe(row), action="retire" if retired else "restore")

    def _apply(self, row: MemoryRow, steps: Sequence[SetText | SetStanding]) -> MemoryState:
        state = _read_state(row)
        for step in steps:
            state = apply_change(state, make_payload(step, state, self.id))
        return state


def _read_state(row: MemoryRow) -> MemoryState:
    return MemoryState(
        retired=row.get("retired") or "",
        successor=row.get("successor") or "",
        expires=row.get("expires") or 0,
        lineage=row["learned"]["lineage"] if "learned" in row else "",
        edited=is_edited(row),
        kept=row.get("kept", False),
    )


def _describe(row: Mapping[str, Any]) -> dict[str, Any]:
    whose = {"user": row["invoker"], "agent": row["agent"], "conversation": row.get("group", row.get("conversation"))}
    return {"id": row["id"], "text": row["content"][:_SHOWN], **whose}
