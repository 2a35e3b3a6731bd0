"""Turns through the hooks, with the events and the transcript of Claude Code."""

import time

import pytest

from tests.support.simulated_agents import OWNER, ClaudeCode
from tests.support.turn_drivers.base import CALL, Driver


class HooksDriver(Driver):
    title = "Hooks"
    limits = {
        "tool_loop": "Only questions and final answers are stored.",
        "hidden_after_undo": (
            "Hooks cannot change a coding agent's history. When an answer is withdrawn, the user is asked to run "
            "`/clear`."
        ),
        "hidden_after_erasure": (
            "Hooks cannot change a coding agent's history. When an answer is withdrawn, the user is asked to run "
            "`/clear`."
        ),
    }
    notes = {
        "erasure_during_a_run": (
            "The first answer after the erasure is always withdrawn. Later answers are not checked."
        ),
        "retry": "With Codex, resending a prompt stores a duplicate.",
        "regeneration": "Rewind, and send the prompt again.",
        "time_zone": "The coding agent's local time zone is used.",
    }
    user, agent = OWNER["user"], OWNER["agent"]

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._patch = pytest.MonkeyPatch()
        self._patch.setenv("XDG_STATE_HOME", str(self.folder.parent / "state"))
        self._patch.setenv("MNEMOLOG_LINGER", "0")
        self._start_agent(self.conversation)

    def ask(self, *texts):
        if self.timezone != self._zone:
            self._patch.setenv("TZ", self.timezone)
            time.tzset()
            self._start_agent(None)
        self._texts = texts
        self._program.marks.append(self._program.leaf)
        self._turns.append(turn := [])
        for number, text in enumerate(texts):
            turn += [text, self._program.block(text, during_turn=number > 0)]
            self._program.write_step("user", promptId=self._program.turn, message={"content": text})
            if number < len(texts) - 1:  # The user types the next prompt while the model is working.
                self._program.write_step("assistant", message={})
        while (reply := self.script.answer(self._turns)) is CALL:
            pass
        turn.append(reply)
        self._program.write_step("assistant", message={})
        self._program.stop(reply)

    def ask_blocked(self, text):
        self._program.block(text)

    def retry(self):
        self.ask(*self._texts)

    def regenerate(self):
        self.edit(*self._texts)

    def edit(self, text):
        self._program.rewind(1)
        self._turns.pop()
        self.ask(text)

    def close(self):
        self._patch.undo()
        if self._zone:
            time.tzset()

    def _start_agent(self, session):
        self._program = ClaudeCode(self.folder.parent, session)
        self._zone = self.timezone
        self._turns = []
