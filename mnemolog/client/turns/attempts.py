"""Notice what others have stored while a turn runs, such as a second attempt after a double click.

1. A call is stored before it runs, and a conversation has one order. So of two attempts, the later sees the earlier.
2. Messages are numbered, so the conversation is read only if a number between the question and a call is unknown.
3. Under one idempotency key, equal replies are stored as one. Its mark says whose it is.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence

from mnemolog.client.models import Message, ToolCall
from mnemolog.client.turns.state import BegunTurn, get_result_key
from mnemolog.domain.steps import get_call_key

GAVE_WAY = "Not run: another attempt at this turn was ahead."
_MARK = "mnemolog.attempt"


class Attempt:
    """What one run of a turn knows of the messages since its question."""

    def __init__(self, turn: BegunTurn) -> None:
        self._question = turn.question
        self._prompt_ids = set(turn.texts)
        self._known_numbers: set[int] = set()
        self.mark = {_MARK: uuid.uuid4().hex} if turn.idempotency_key else None
        """The metadata for this attempt's replies with calls."""
        self.other_calls: list[ToolCall] = []
        """The calls of other attempts that this one's model has not been told of."""
        self.is_followed_up = False
        """Whether the person has written again."""

    def is_of_other(self, reply: Message) -> bool:
        """Tell whether another attempt has stored this one's reply first."""
        if self.mark is None or reply.id in self._prompt_ids:
            return False
        return bool(reply.metadata.get(_MARK) != self.mark[_MARK])

    def note_stored(self, message: Message) -> Message:
        """Note the message that storing a reply or a result has returned, and return it."""
        self._known_numbers.add(message.number)
        if self.is_of_other(message):
            self.other_calls += message.calls
        return message

    def is_behind(self, reply: Message) -> bool:
        """Tell whether messages may have been missed. Any may follow a reply that an earlier attempt has stored."""
        return reply.id in self._prompt_ids or bool(self._find_gaps(reply))

    def catch_up(self, reply: Message, messages: Sequence[Message]) -> None:
        """Note what the conversation's messages show of others. Calls count only if they precede the reply."""
        later = [message for message in messages if message.number > self._question.number]
        self.is_followed_up = any(message.role == "user" for message in later)

        gaps = self._find_gaps(reply)
        self._known_numbers |= gaps
        for message in later:
            is_unknown = message.number in gaps and message.id not in self._prompt_ids
            if is_unknown and message.question == self._question.id and not message.withdrawn:
                self._note_other_step(message)

    def _find_gaps(self, reply: Message) -> set[int]:
        return set(range(self._question.number + 1, reply.number)) - self._known_numbers

    def _note_other_step(self, step: Message) -> None:
        self.other_calls += step.calls
        if step.text == GAVE_WAY:
            calls = [call for call in self.other_calls if get_result_key(call) == get_call_key(step.metadata)]
            if calls:
                self.other_calls.remove(calls[-1])
