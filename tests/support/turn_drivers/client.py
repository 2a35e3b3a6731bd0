"""Turns through `begin_turn` and `finish`."""

import uuid

from tests.support.turn_drivers.base import CALL, RESULT, Driver
from tests.support.turns import call_tool


class ClientDriver(Driver):
    title = "Client"
    notes = {"blocked_question": "Begin the turn with `pending=True`."}

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._talk = self.memory.conversation(self.conversation, user=self.user)

    def ask(self, *texts):
        for text in texts[:-1]:
            self._talk.add("user", text)
        self._request = {"question": texts[-1], "idempotency_key": uuid.uuid4().hex}
        self.retry()

    def ask_blocked(self, text):
        self._talk.begin_turn(text, pending=True)

    def retry(self):
        self._run(self._talk.begin_turn(**self._request, window=8_000, timezone=self.timezone))

    def regenerate(self):
        self._run(self._talk.regenerate(self._question_id, window=8_000))

    def edit(self, text):
        self._run(self._talk.begin_turn(text, edits=self._question_id, window=8_000))

    def _run(self, turn):
        self._question_id = turn.question.id
        while (reply := self.script.answer(turn.messages)) is CALL:
            (call,) = turn.finish(call_tool(uuid.uuid4().hex)).calls
            self._talk.add_results(turn, {call.id: RESULT})
        turn.finish(reply)
