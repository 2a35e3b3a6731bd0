"""The state that a conversation's hooks share between events: names, ids and positions, but no text.

The *agent's history* is what the coding agent still sends to its model. A *given* item is a memory or message that a
hook added to that history. A *pending* prompt is stored, but stays hidden until a later message accepts its *batch*.
"""

from __future__ import annotations

import hashlib
import json
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, TypedDict

from mnemolog.files import make_private_folder, write_atomically
from mnemolog.settings.user_folders import locate_user_folder

_KEPT_SECONDS = 30 * 86_400
_MOST_GIVEN = 1_000
_MOST_IN_VIEW = 1_000
_MOST_TURNS = 100
_BATCH_NAME_CHARACTERS = 16
_SAVED = (
    "agent",
    "question",
    "given",
    "erased",
    "in_view",
    "turns",
    "has_begun",
    "may_be_fork",
    "transcript_bytes",
    "skips_answer",
    "rule_turn",
    "accepted_mark",
)


class TurnState(TypedDict):
    """The state of one prompt. Another hook may still block it from reaching the agent's history."""

    key: str
    id: str | None
    opens_turn: bool
    """False for a prompt that was typed while the agent was still working on the same turn."""
    transcript: str
    offset: int
    """The transcript's path, and its size when the prompt was sent."""
    step: str | int | None
    """The prompt's id in the transcript, once it appears there."""
    given_before: int
    """The number of items in `HookState.given` before this turn."""
    question: str | None
    stored: str | None
    """The timestamp of the turn's first stored message."""
    answer: str | None
    is_pending: bool
    """Whether we still need to confirm that the prompt reached the model."""
    has_unpinned_rule: bool
    """Whether the prompt starts with "remember:" and its rule is not pinned yet."""
    has_missed_context: bool
    """Whether the context omitted items because the prompt followed an undetected rewind."""
    is_inherited: bool
    """Whether the turn belongs to the conversation that this one was forked from."""


def name_pending_batch(turn: TurnState) -> str:
    """Return the name of the batch that holds a turn's pending prompt."""
    return turn["key"][-_BATCH_NAME_CHARACTERS:]


class HookState:
    """The state of one conversation, used to avoid repeating context and to detect rewinds."""

    def __init__(self, memory: Path | str, session: str) -> None:
        self._memory = memory
        name = hashlib.sha256(json.dumps([str(memory), session]).encode()).hexdigest()[:32]
        self._path = locate_user_folder("state") / "hooks" / name
        saved = _read_state(self._path)
        self._session = session

        self.is_new = not saved
        """Whether no saved state was found, because this is the first hook or the state was lost."""
        self.agent: str | None = saved.get("agent")
        """The project where the conversation started. The agent may change its working folder later."""
        self.question: str | None = saved.get("question")
        """The id of the last prompt, if it is known to be stored."""
        self.given: list[dict[str, Any]] = saved.get("given", [])
        """The recalled items that are still in the agent's history, oldest first."""
        self.erased: list[str] = saved.get("erased", [])
        """The ids of withdrawn answers, and of the erased items that caused their withdrawal."""
        self.in_view: int = saved.get("in_view", _MOST_IN_VIEW)
        """How many of the conversation's last messages are in the agent's history."""
        self.turns: list[TurnState] = saved.get("turns", [])
        self.has_begun: bool = saved.get("has_begun", self.question is not None)
        """Whether the conversation has earlier turns that are not in `turns`."""
        self.may_be_fork: bool = saved.get("may_be_fork", False)
        """Whether the conversation started with a history whose origin is not known yet."""
        self.transcript_bytes: int = saved.get("transcript_bytes", 0)
        """The transcript's size at the last event."""
        self.skips_answer: bool = saved.get("skips_answer", False)
        """Whether the agent is answering a prompt that was not stored."""
        self.rule_turn: str | None = saved.get("rule_turn")
        """The id of the current turn if it is about rules ("" if the id is unknown). Otherwise None."""
        self.accepted_mark: str | None = saved.get("accepted_mark")
        """The batch name of the last prompt that reached the model."""

    def read_other(self, session: str) -> HookState:
        """Load the state of another conversation that uses the same folder or server."""
        return HookState(self._memory, session)

    def find_other(self, step: str | None) -> HookState | None:
        """Find the conversation that contains the prompt with this transcript id."""
        with suppress(OSError):
            for path in self._path.parent.iterdir() if step else ():
                saved = _read_state(path)
                if path != self._path and any(turn["step"] == step for turn in saved.get("turns", ())):
                    other = self.read_other(saved["session"])
                    if other._path == path:  # noqa: SLF001 -- same class; skips other memories' files
                        return other
        return None

    def list_known(self) -> list[dict[str, Any]]:
        """Return the items that the agent has already seen, including the messages that a fork inherited."""
        inherited = [turn for turn in self.turns if turn["is_inherited"]]
        message_ids = [message_id for turn in inherited for message_id in (turn["question"], turn["answer"])]
        return [*({"id": message_id, "version": 1} for message_id in message_ids if message_id), *self.given][
            -_MOST_GIVEN:
        ]

    def list_own_ids(self) -> list[str]:
        """Return the ids of the conversation's own prompts and answers that are still in the agent's history."""
        own_turns = [turn for turn in self.turns if not turn["is_inherited"]]
        return [message_id for turn in own_turns for message_id in (turn["question"], turn["answer"]) if message_id]

    def add_given(self, items: list[dict[str, Any]]) -> None:
        """Record that a context's items were added to the agent's history."""
        self.given += [{"id": item["id"], "version": item["version"]} for item in items]
        self._drop_given(0, max(len(self.given) - _MOST_GIVEN, 0))

    def add_turn(self, key: str, turn_id: str | None, transcript: str) -> TurnState:
        """Record a prompt and return its state.

        Without a transcript, no later hook could detect that the prompt was blocked, so it counts as accepted.
        """
        last = self.turns[-1] if self.turns else None
        # The same prompt can be sent more than once in a turn, so number the repeats to keep their keys unique.
        equal_count = sum(turn["key"].startswith(key) for turn in self.turns)
        turn = TurnState(
            key=f"{key}-{equal_count}" if equal_count else key,
            id=turn_id,
            opens_turn=last is None or last["answer"] is not None or turn_id is None or last["id"] != turn_id,
            transcript=transcript,
            offset=self.transcript_bytes,
            step=None,
            given_before=len(self.given),
            question=None,
            stored=None,
            answer=None,
            is_pending=bool(transcript),
            has_unpinned_rule=False,
            has_missed_context=False,
            is_inherited=False,
        )
        self.has_begun |= len(self.turns) >= _MOST_TURNS
        self.turns = [*self.turns, turn][-_MOST_TURNS:]
        return turn

    def drop_turns(self, start: int, end: int) -> None:
        """Remove a range of turns, along with the items that were recalled for them."""
        if start < end:
            given_end = self.turns[end]["given_before"] if end < len(self.turns) else len(self.given)
            self._drop_given(self.turns[start]["given_before"], given_end)
            del self.turns[start:end]
            own_turns = [turn for turn in self.turns if not turn["is_inherited"]]
            self.question = own_turns[-1]["question"] if own_turns else None

    def inherit(self, parent: HookState) -> None:
        """Prepend a parent's turns and given items to this conversation's."""
        for turn in self.turns:
            turn["given_before"] += len(parent.given)
        for turn in parent.turns:
            turn.update({"is_inherited": True, "is_pending": False, "has_unpinned_rule": False})
        self.turns = [*parent.turns, *self.turns]
        self.given = [*parent.given, *self.given]

    def _drop_given(self, start: int, end: int) -> None:
        del self.given[start:end]
        for turn in self.turns:
            turn["given_before"] -= max(min(turn["given_before"], end) - start, 0)

    def add_message(self) -> None:
        """Increment the count of messages in the agent's history."""
        self.in_view = min(self.in_view + 1, _MOST_IN_VIEW)

    def clear_history(self) -> None:
        """Record that the agent has dropped its history."""
        self._drop_given(0, len(self.given))
        self.has_begun |= bool(self.turns)
        # Keep a pending turn, because compaction can happen mid-turn.
        self.turns = [turn for turn in self.turns[-1:] if turn["is_pending"]]
        self.may_be_fork = False
        self.erased = []
        self.in_view = 0

    def save(self) -> None:
        """Write the state atomically, ignoring disk errors."""
        state = {name: getattr(self, name) for name in _SAVED} | {"session": self._session}
        with suppress(OSError):
            make_private_folder(self._path.parent)
            write_atomically(self._path, json.dumps(state).encode(), fsync=False)

    def mark_warned(self, topic: str) -> bool:
        """Record that a warning was shown. Return True if this is the first time in this conversation.

        The marker file is empty, so it fits on a full disk.
        """
        import tempfile  # Imported lazily, because it is slow and rarely needed.

        name = f"mnemolog-{self._path.name}.{topic}"
        for preferred in (self._path.parent, None):  # None means the system's temporary folder.
            with suppress(OSError):
                folder = preferred or Path(tempfile.gettempdir())
                make_private_folder(folder)
                try:
                    (folder / name).touch(exist_ok=False)
                except FileExistsError:
                    return False
                break
        return True

    def delete_old(self) -> None:
        """Delete the state of conversations that have been idle for 30 days."""
        with suppress(OSError):
            for path in self._path.parent.iterdir():
                if time.time() - path.stat().st_mtime > _KEPT_SECONDS:
                    path.unlink()


def _read_state(path: Path) -> dict[str, Any]:
    saved: dict[str, Any] = {}
    with suppress(OSError, ValueError, TypeError):
        saved.update(json.loads(path.read_bytes()))
    return saved
