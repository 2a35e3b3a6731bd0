"""Keep the memory and the hooks' state in sync with the agent's history.

1. A prompt's hooks run in parallel, so we store the prompt as pending in case another hook blocks it. If the transcript
   or the end of the turn shows that it reached the model, its answer or the next prompt accepts it. Otherwise it is
   withdrawn.
2. A rewound turn is withdrawn along with its rule, and its context items can be recalled again.
3. A fork inherits its parent's state up to the branch point.
"""

from __future__ import annotations

from typing import Any

from mnemolog.domain.chat.speech import NEEDS_REPLY
from mnemolog.domain.chat.transcript import PENDING
from mnemolog.hooks.caller import Caller
from mnemolog.hooks.state import HookState, TurnState, name_pending_batch
from mnemolog.hooks.transcript import Origin, PromptStep, Transcript


class History:
    """Syncs one conversation with its agent's history. All methods raise MnemologError."""

    def __init__(self, caller: Caller, state: HookState, conversation: dict[str, Any], transcript: Transcript) -> None:
        """`conversation` contains the `name`, `user` and `agent`."""
        self._caller = caller
        self._state = state
        self._conversation = conversation
        self._transcript = transcript

    def catch_up(self, *, has_answered: bool = False, turn_id: str | None = None) -> None:
        """Bring the memory up to date with any prompts that were accepted, blocked, rewound or forked.

        `turn_id` identifies the turn that was answered.
        """
        state = self._state
        last = state.turns[-1] if state.turns else None
        step = _find_new_step(last) if last else None

        if state.may_be_fork:
            self._inherit(step.position if step else self._transcript.measure())
        if has_answered and state.is_new and (prompt := self._read_last_prompt(PENDING)):
            # The state was lost, so recover the pending prompt that this answer must accept.
            state.question = prompt["id"]

        if last is not None:
            self._settle_last_turn(last, step, has_answered=has_answered, turn_id=turn_id)
        if not has_answered:
            self._follow_cut()
        state.transcript_bytes = self._transcript.measure()

    def withdraw_legacy_prompt(self) -> None:
        """Withdraw a pending prompt stored by release 0.3.0, because adding a message would make it visible."""
        if prompt := self._read_last_prompt(NEEDS_REPLY):
            self._undo(prompt["created"], prompt["created"])

    def _settle_last_turn(
        self, turn: TurnState, step: PromptStep | None, *, has_answered: bool, turn_id: str | None
    ) -> None:
        """Accept or withdraw a pending prompt. If it is kept, also withdraw any turns that it rewound."""
        state = self._state
        if turn["is_pending"]:
            if turn["question"] is None:
                self._recover_prompt(turn)
            if not _has_reached_model(turn, step, has_answered=has_answered, turn_id=turn_id):
                self._withdraw(len(state.turns) - 1, len(state.turns))
                return

            turn["is_pending"] = False
            if turn["question"]:
                state.accepted_mark = name_pending_batch(turn)

        if step is not None:
            self._follow_branch(turn, step)
            turn["step"] = step.id

    def _recover_prompt(self, turn: TurnState) -> None:
        """If a hook timed out after storing its prompt, find that prompt and record it."""
        prompt = self._read_last_prompt(PENDING, NEEDS_REPLY)
        if prompt and all(other["question"] != prompt["id"] for other in self._state.turns):
            turn["question"], turn["stored"] = prompt["id"], prompt["created"]

    def _read_last_prompt(self, *marks: str) -> dict[str, Any] | None:
        messages = self._caller.call_with_retry("conversations.messages", self._conversation | {"last": 1})["items"]
        return next((row for row in messages if row["metadata"].keys() & marks and not row["withdrawn"]), None)

    def _follow_branch(self, turn: TurnState, step: PromptStep) -> None:
        """Withdraw the turns that Claude Code rewound. A rewind only appears in the transcript with the next prompt."""
        state = self._state
        steps = [earlier["step"] for earlier in state.turns[:-1]]
        if bypassed := Transcript(turn["transcript"]).list_bypassed(step, steps):
            given_count = len(state.given)
            self._withdraw(steps.index(bypassed[0]), len(steps))
            turn["has_missed_context"] = len(state.given) < given_count

    def _follow_cut(self) -> None:
        turns = self._state.turns
        if not turns:
            return

        kept_count = len(turns)
        # Older Codex versions log a rollback in the same file. Newer ones start a new file from part of the old one.
        if turns[-1]["transcript"] == self._transcript.path:
            kept_count -= self._transcript.count_rolled_back(self._state.transcript_bytes)
        elif (end := self._transcript.find_base_end()) is not None:
            kept_count = _count_before(turns, end)
        if kept_count < len(turns):
            self._withdraw(max(kept_count, 0), len(turns))

    def _withdraw(self, start: int, end: int) -> None:
        """Withdraw this range of turns. Inherited turns are left unchanged in the parent conversation."""
        turns = self._state.turns
        # Skip turns without a timestamp, for which nothing was stored.
        timestamps = (turn["stored"] for turn in turns[start:end] if not turn["is_inherited"])
        if since := next(filter(None, timestamps), None):
            if turns[start]["is_pending"]:
                self._undo(since, until=since)  # A blocked turn only contains its prompt.
            elif end < len(turns) and (next_time := turns[end]["stored"]):
                self._undo(since, until=_step_back(next_time))  # Undo everything before the next turn.
            else:
                self._undo(since, until=None)
        self._state.drop_turns(start, end)

    def _undo(self, since: str, until: str | None) -> None:
        """Undo this conversation's writes between two inclusive timestamps. Without `until`, the range has no end."""
        name, user, agent = (self._conversation[field] for field in ("name", "user", "agent"))
        # Keep later answers, because an answer to a reworded prompt naturally resembles the rewound one.
        request = {"conversation": name, "since": since, "until": until, "keep_answers": True}
        self._caller.call_with_retry("undo.apply", request | {"user": user, "agent": agent})

    def _inherit(self, end: int) -> None:
        """Copy the parent conversation's state into a fork.

        This may have to wait, because `claude --fork-session` doesn't write a transcript until the first prompt.
        """
        state = self._state
        if (origin := self._transcript.find_origin(end)) is None:
            # If the transcript is still empty, look again at the next event.
            state.may_be_fork = not end
            return
        state.may_be_fork = False

        # If the transcript doesn't name the parent, find the conversation that contains the last inherited prompt.
        is_named = origin.session not in {None, self._conversation["name"]}
        parent = state.read_other(str(origin.session)) if is_named else state.find_other(origin.last_step)
        if parent is None:
            return

        # Drop the parent's turns after the branch point. This is safe because we never save this copy of its state.
        parent.drop_turns(_count_inherited(parent.turns, origin), len(parent.turns))
        state.inherit(parent)


def _find_new_step(turn: TurnState) -> PromptStep | None:
    if not turn["transcript"] or turn["step"] is not None or turn["is_inherited"]:
        return None
    return Transcript(turn["transcript"]).find_prompt(turn["offset"], turn["id"])


def _has_reached_model(turn: TurnState, step: PromptStep | None, *, has_answered: bool, turn_id: str | None) -> bool:
    """Return whether a prompt reached the model, rather than being blocked by another hook."""
    if step is not None:
        return has_answered or step.has_reached_model

    # An answer only proves that the turn's first prompt reached the model. A prompt typed mid-turn may still have been
    # blocked.
    may_be_same_turn = turn_id is None or turn["id"] is None or turn_id == turn["id"]
    return has_answered and turn["opens_turn"] and may_be_same_turn


def _count_inherited(turns: list[TurnState], origin: Origin) -> int:
    """Return how many of the parent's turns a fork inherits, using Codex's ordinal or Claude Code's step."""
    if origin.end is not None:
        return _count_before(turns, origin.end)
    steps = [turn["step"] for turn in turns]
    if origin.last_step and origin.last_step in steps:
        return steps.index(origin.last_step) + 1
    return len(turns)


def _count_before(turns: list[TurnState], end: int) -> int:
    cut = (number for number, turn in enumerate(turns) if isinstance(turn["step"], int) and turn["step"] >= end)
    return next(cut, len(turns))


def _step_back(time: str) -> str:
    from datetime import datetime, timedelta

    return (datetime.fromisoformat(time) - timedelta(microseconds=1)).isoformat()
