"""The steps of the demo. They work the same on a folder and on Kafka, and print real results from the server."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterable
from itertools import count
from typing import TypeVar

from mnemolog.client import Memory
from mnemolog.consumers import Erasure, Tombstone
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted, Landed, Rejected
from mnemolog.domain.values.times import to_text
from mnemolog.process.server_process import run
from mnemolog.producers import Publisher, SessionEvent

USER = "ann"
TIMEOUT_SECONDS = 120.0
_CHAT = "shop"
_SESSION = "order-7"
_QUESTION = "Where does my order go?"
_POLL_SECONDS = 0.1
_Found = TypeVar("_Found")


class Story:
    """The demo scenario, in which two agents publish events about one user.

    `options` are the command-line options that locate the log. Each step raises MnemologError if it fails.
    """

    def __init__(self, memory: Memory, shop: Publisher, crm: Publisher, *options: str) -> None:
        self._memory = memory
        self._shop = shop
        self._crm = crm
        self._options = options
        self._chat = memory.conversation(_CHAT, user=USER)
        self._order = memory.session(_SESSION, user=USER)
        self._numbers = count(1)

    def begin_step(self, title: str) -> None:
        """Print the heading of the next step."""
        print_heading(f"{next(self._numbers)}. {title}")

    def show_pipeline(self) -> Landed:
        """Demonstrate publishing, conflicts and recall. Return the fact that first stored the user's address."""
        home = self._publish_turn()
        self._show_numbers()
        self._show_conflict(home)
        self._show_recall()
        return home

    def _publish_turn(self) -> Landed:
        self.begin_step("An agent publishes a pinned memory, a turn with a tool call, and an event of its own")
        written = _publish_home(self._shop, "Oslo", expected=0)
        if isinstance(written, Rejected):
            raise Unavailable(written.detail)

        items = _wait_for(lambda: self._chat.context(_QUESTION).items)
        print_detail(f"Ann asks {_QUESTION!r}, and the agent's context has {items[0].text!r}")

        call = {"id": "c1", "function": {"name": "track", "arguments": '{"order": 7}'}}
        replies = {
            "q1-call": {"role": "assistant", "content": None, "tool_calls": [call]},
            "q1-result": {"role": "tool", "tool_call_id": "c1", "content": {"parcel": "ZX81"}},
            "q1-answer": {"role": "assistant", "content": "Parcel ZX81 goes to Oslo."},
        }
        names = {"user": USER, "conversation": _CHAT}
        question = {"role": "user", "content": _QUESTION}
        self._shop.publish("conversations.add.v1", {**names, "messages": [question]}, key="q1")
        for key, reply in replies.items():
            data = {**names, "question": "q1", "given": items, "messages": [reply]}
            self._shop.publish("conversations.add.v1", data, key=key)
        shipped = SessionEvent(user=USER, session=_SESSION, type="order.shipped", body={"parcel": "ZX81"})
        self._shop.publish(shipped, key="q1-shipped")
        self._shop.flush()

        print_detail(f"It publishes the question, the call, its result, the answer, and the event {shipped.type}.")
        return written.facts[0]

    def _show_numbers(self) -> None:
        self.begin_step("The sequencer numbers the events, and a projection serves them in order")
        _wait_for(lambda: any("Oslo" in message.text for message in self._chat.messages()))

        for message in self._chat.messages():
            calls = [f"{call.name}({call.arguments})" for call in message.calls]
            print_detail(f"{message.number}  {message.role:<9}  {message.text or ', '.join(calls)}")
        for event in _wait_for(self._order.events):
            print_detail(
                f"The session {event.session} has event {event.sequence}: {event.type} {json.dumps(event.body)}"
            )

    def _show_conflict(self, home: Landed) -> None:
        self.begin_step(f"Two agents have read version {home.memory_version} of that memory, and both change it")
        for name, writer, town in (("first", self._crm, "Bergen"), ("second", self._shop, "Narvik")):
            match _publish_home(writer, town, expected=home.memory_version):
                case Accepted(facts=facts):
                    print_detail(f"The {name} writes {town}: accepted as version {facts[0].memory_version}")
                case Rejected(detail=detail):
                    print_detail(f"The {name} writes {town}: rejected, because {detail}")

        _wait_for(lambda: any(entry.version > 1 for entry in self._memory.list(user=USER)))

    def _show_recall(self) -> None:
        self.begin_step("A new chat recalls an earlier one by meaning")
        statement, question = "My daughter is allergic to peanuts.", "Which snacks are safe for the kids?"
        self._memory.conversation("monday", user=USER).add("user", statement)
        print_detail(f"On Monday, Ann says {statement!r}")

        # Disable statements, because the message would otherwise be recalled for any question.
        context = self._memory.context(question, user=USER, statements=False)
        print_detail(f"On Friday, she asks {question!r} The prompt gets:")
        for item in context.items:
            print_detail(f"- {item.text}{' (pinned, so every prompt has it)' if item.pinned else ''}")

    def show_crash(self, kill_and_restart: Callable[[], None]) -> None:
        """Show that an acknowledged write survives if the server is killed right away."""
        self.begin_step("A kill -9 loses nothing")
        written = self._memory.add("Ann prefers morning deliveries.", user=USER)
        before = self._describe_data()
        kill_and_restart()

        print_detail(f"The kill came right after a second memory was stored: {written.text!r}")
        print_detail(f"Before the kill:   {before}")
        print_detail(f"After the restart: {self._describe_data()}")

    def show_past(self, home: Landed) -> None:
        """Show the memory as it was when the answer was written."""
        self.begin_step("A replay of the log shows the past")
        for item in self._memory.given(self._chat.messages()[-1].id):
            print_detail(f"The answer was given {item.text!r}, which now reads {item.current_text!r}")
        self._replay(home)

    def show_erasure(self, home: Landed, read_log: Callable[[], Iterable[object]] | None) -> None:
        """Erase the user, and show what is left. `read_log` yields the log's records as a consumer decodes them."""
        self.begin_step("Ann is forgotten, which leaves tombstones in the log")
        self._memory.forget(user=USER)
        print_detail(f"She now has {self._describe_data()}.")

        if read_log:
            print_detail("An empty record replaces each erased one. These are for the two versions of her address:")
            for key in _wait_for(lambda: _find_tombstones(read_log(), home)):
                print_detail(f"tombstone {key}")

        print_detail("The same replay shows that the memory existed, but not what it said:")
        self._replay(home)

    def _describe_data(self) -> str:
        memories = self._memory.list(user=USER)
        return (
            f"{format_count(len(memories), 'memory')}, and {format_count(len(self._chat.messages()), 'message')} in "
            "the first chat"
        )

    def _replay(self, home: Landed) -> None:
        arguments = ("audit", "replay", home.subject, "--as-of", to_text(home.time))
        print_detail(f"$ mnemolog {' '.join(arguments)}")
        print_detail(run(*arguments, *self._options))


def _publish_home(writer: Publisher, town: str, expected: int | None) -> Accepted | Rejected:
    data = {"user": USER, "key": "home", "text": f"Ann lives in {town}.", "pinned": True, "expected": expected}
    return writer.outcome(writer.publish("memories.add.v1", data), TIMEOUT_SECONDS).result


def _find_tombstones(records: Iterable[object], memory: Landed) -> list[str]:
    """Return the keys of an erased memory's tombstones, or [] if any are missing."""
    erased_keys: tuple[str, ...] = ()
    found = []
    for record in records:
        if isinstance(record, Erasure) and memory.subject in record.ids:
            erased_keys = record.keys
        elif isinstance(record, Tombstone) and record.key in erased_keys:
            found.append(record.key)
            if len(found) == len(erased_keys):
                return found
    return []


def _wait_for(read: Callable[[], _Found]) -> _Found:
    """Poll until a result is non-empty, since reads may lag behind writes. Raises Unavailable."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (found := read()):
        if time.monotonic() > deadline:
            message = "the demo timed out waiting for its last write to appear; check that the workers are running"
            raise Unavailable(message)
        time.sleep(_POLL_SECONDS)
    return found


def print_heading(text: str) -> None:
    """Print a blank line and a heading."""
    sys.stdout.write(f"\n{text}\n")
    sys.stdout.flush()


def print_detail(text: str) -> None:
    """Print indented lines."""
    sys.stdout.writelines(f"   {line}\n" for line in text.splitlines())
    sys.stdout.flush()
