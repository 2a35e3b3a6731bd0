"""A chat that `turn.stream` runs with a scripted model."""

import asyncio
import json

from mnemolog.client import AsyncTurn


class Crash(BaseException):
    """Simulates a kill or cancellation during an attempt."""


class Desk:
    """One user's chat with a scripted model, through either client."""

    def __init__(self, memory, async_memory, user):
        self.own = memory.for_user(user)
        self.talk = self.own.conversation("shop")
        self._async_talk = async_memory and async_memory.for_user(user).conversation("shop")
        self.prompts, self.shown, self.paid = [], [], []

    def begin(self):
        return self.bind(self.talk.begin_turn("Refund order 7.", idempotency_key="1"))

    def bind(self, turn):
        return AsyncTurn(turn, self._async_talk) if self._async_talk else turn

    def run(self, replies, tools=None, turn=None, **options):
        turn, replies = turn or self.begin(), iter(replies)

        def ask_model(asked):
            self.prompts.append(json.dumps(asked.messages))
            return next(replies)

        async def read_async(stream):
            async for words in stream:
                self.shown.append(words)

        stream = turn.stream(ask_model, tools, **options)
        if self._async_talk:
            asyncio.run(read_async(stream))
        else:
            self.shown.extend(stream)
        return turn.answer

    def pay(self, order):
        self.paid.append(order)
        return "Paid."

    def list_results(self):
        return [message.text for message in self.talk.messages() if message.role == "tool"]


def call(*names, arguments='{"order": 7}', reason="tool_calls", prefix="a"):
    calls = [
        {"id": f"{prefix}{place}", "type": "function", "function": {"name": name, "arguments": arguments}}
        for place, name in enumerate(names)
    ]
    message = {"role": "assistant", "content": None, "tool_calls": calls}
    return {"choices": [{"message": message, "finish_reason": reason}]}
