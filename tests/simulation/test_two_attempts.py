"""Run two attempts at one turn in every order. Each tool acts once, and only the stored answer is shown.

Only one attempt runs at a time. They switch either before each request, or within each request, between the server's
read and its write. No clock is involved.
"""

import asyncio
import json
import threading
import uuid
from typing import NamedTuple

import pytest

from mnemolog import Memory
from mnemolog.client import NoAnswer, Waiting
from mnemolog.service.bus import CommandBus
from tests.support.desk import Crash, call

pytestmark = pytest.mark.simulation


class Scenario(NamedTuple):
    """The tools that each attempt's model calls in a single reply. Only `refund` takes an idempotency key."""

    first: tuple[str, ...]
    second: tuple[str, ...]
    approval: str = ""
    """When the refund is approved: "before" both attempts, or "with the second"."""
    may_crash: bool = False


SCENARIOS = {
    "a double click with a crash": Scenario(("refund",), ("refund",), may_crash=True),
    "a double approval": Scenario(("refund",), ("refund",), approval="before"),
    "two calls in a reply": Scenario(("refund", "mail"), ("refund", "mail")),
    "an approval while the reply's other call runs": Scenario(("refund", "mail"), (), approval="with the second"),
    "an answer beside a call": Scenario((), ("mail",)),
}


class Schedule:
    """Runs threads one at a time, following a `path` of choices and then always the first option."""

    def __init__(self, path):
        self.path = path
        self.choices = []
        self.running = None
        self._paused = threading.Semaphore(0)
        self._gates = {}

    def choose(self, options):
        depth = len(self.choices)
        index = self.path[depth] if depth < len(self.path) else 0
        self.choices.append((index, len(options)))
        return options[index]

    def find_next_path(self):
        """Return the path of the next schedule in depth-first order, or None after the last."""
        for depth, (index, count) in reversed([*enumerate(self.choices)]):
            if index + 1 < count:
                return [*(index for index, _ in self.choices[:depth]), index + 1]
        return None

    def pause(self):
        gate = self._gates[self.running]
        self._paused.release()
        gate.acquire()

    def run(self, function, names, is_ready):
        """Call a function with each name. Return what each call has returned or raised."""
        outcomes = {}

        def work(name):
            self._gates[name].acquire()
            try:
                outcomes[name] = function(name)
            except (Crash, Exception) as error:  # noqa: BLE001 -- the test checks it
                outcomes[name] = error
            self._paused.release()

        for name in names:
            self._gates[name] = threading.Semaphore(0)
            threading.Thread(target=work, args=[name], daemon=True).start()
        while ready := [name for name in names if name not in outcomes and is_ready(name)]:
            self.running = self.choose(ready)
            self._gates[self.running].release()
            self._paused.acquire()
        self.running = None
        return [outcomes[name] for name in names]


class Shop:
    """One user's turn under one schedule."""

    def __init__(self, memory, scenario, schedule):
        self.chat = memory.conversation("shop", user=uuid.uuid4().hex)
        self.scenario, self.schedule = scenario, schedule
        self.payments, self.mails = set(), []
        self.question_id = self.key = None
        self.is_approved, self.has_crashed = not scenario.approval, False

    def refund(self, reason, idempotency_key):
        self.key = idempotency_key
        if not self.is_approved:
            raise Waiting
        self.payments.add(idempotency_key)  # The payment provider deduplicates by key.
        if self.scenario.may_crash and not self.has_crashed and self.schedule.choose([False, True]):
            self.has_crashed = True
            raise Crash
        return f"Paid: {reason}."

    def mail(self, reason):
        self.mails.append(reason)
        return "Sent."

    def attempt(self, name):
        """Run one attempt and return the text that it streamed. Each attempt's model words its reply differently."""

        def ask_model(turn):
            tools = self.scenario.second if name == "second" else self.scenario.first
            if "reason" in str(turn.messages):
                return iter([f"Done, says {name}."])
            if not tools:
                return iter(["I will do nothing."])
            return call(*tools, arguments=json.dumps({"reason": name}), prefix=name)

        if self.scenario.approval and self.key:
            self.is_approved = True
            turn = self.chat.regenerate(self.question_id, idempotency_key=self.key)
        else:
            turn = self.chat.begin_turn("Refund order 7.", idempotency_key="click")
        self.question_id = turn.question.id
        return "".join(turn.stream(ask_model, {"refund": self.refund, "mail": self.mail}))

    def is_ready(self, name):
        """Return whether an attempt may run. The second waits for the first to start, and to request any approval."""
        return name == "first" or bool(self.schedule.choices and (self.key or not self.scenario.approval))

    def play(self):
        if self.scenario.approval == "before":
            with pytest.raises(Waiting):
                self.attempt("earlier")
        outcomes = self.schedule.run(self.attempt, ["first", "second"], self.is_ready)

        for outcome in outcomes:
            assert isinstance(outcome, str | Crash | Waiting) or repr(outcome) == repr(NoAnswer("overtaken"))
        shown = {outcome for outcome in outcomes if isinstance(outcome, str)}
        if self.has_crashed:
            shown.add(self.attempt("retry"))

        (answer,) = [one.text for one in self.chat.messages() if one.role == "assistant" and not one.calls]
        assert shown == {answer}
        called = {*self.scenario.first, *self.scenario.second} if answer.startswith("Done") else set()
        assert (len(self.payments), len(self.mails)) == ("refund" in called, "mail" in called)


@pytest.mark.parametrize("switches_at", ["requests", "writes"])
@pytest.mark.parametrize("name", SCENARIOS)
def test_concurrent_attempts_run_each_tool_once_and_show_one_answer_in_any_order(monkeypatch, name, switches_at):
    send, send_envelopes = Memory.send, CommandBus.send_envelopes
    pauses_at_write = set()

    def send_in_turn(memory, request):
        if schedule.running and request.operation not in ("turns.begin", "turns.regenerate"):
            if switches_at == "requests":
                schedule.pause()
            else:
                pauses_at_write.add(schedule.running)
        return send(memory, request)

    async def write_in_turn(*arguments):
        if schedule.running in pauses_at_write:
            pauses_at_write.remove(schedule.running)
            await asyncio.to_thread(schedule.pause)
        return await send_envelopes(*arguments)

    with Memory(":memory:", model="hashing") as memory, monkeypatch.context() as patch:
        patch.setattr(Memory, "send", send_in_turn)
        patch.setattr(CommandBus, "send_envelopes", write_in_turn)
        path, count = [], 0
        while path is not None:
            schedule = Schedule(path)
            pauses_at_write.clear()
            print("schedule", path)  # noqa: T201 -- a failure then shows it
            Shop(memory, SCENARIOS[name], schedule).play()
            path, count = schedule.find_next_path(), count + 1
    assert count > 1
