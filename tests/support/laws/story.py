"""A running story: its user, their stored items, and helpers shared by several actions."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import NamedTuple

from mnemolog import SHARED
from mnemolog.client import Conflict, NotFound
from mnemolog.domain.aggregates.undo import is_abandonment
from tests.support.laws.bystanders import Bystanders
from tests.support.laws.oracle import Oracle, View
from tests.support.laws.words import TOPICS, Thing, Word

EVERYTHING = {"threshold": 0, "budget": 8_000}
"""Options that recall everything eligible, because ranking is not under test."""


class NotApplicable(Exception):
    """Raised to skip a step that has no valid target."""


class NotIdempotent(Exception):
    """Raised if repeating a request stores data again."""


def need(value):
    """Return a value, or skip the step if it is falsy. Actions must call this before writing anything."""
    if not value:
        raise NotApplicable
    return value


class AppliedUndo(NamedTuple):
    """An undo that can be reversed. `recalled` holds the words that were in the context before the undo."""

    id: str
    label: str
    thing: Thing
    recalled: set[Word]


class Story:
    """Stories share a store. Each has its own user, and its own agent, which keeps shared memories apart."""

    def __init__(self, store, name: str) -> None:
        self.store = store
        self.user = self.agent = name
        self.expect = Oracle()
        self.bystanders = Bystanders(name)
        self.things: list[Thing] = []
        self.undos: list[AppliedUndo] = []
        self.last_learned: dict[str, str] = {}
        """For each chat, the label of the last step that learned from it."""
        self.backup: tuple[str, str] | None = None
        """The label of the last backup, and the user's name at that time."""
        self.thread = []
        """The message history managed by LangChain."""
        self.spent_key: str | None = None
        """An idempotency key used by an erased user in the same slot."""
        self.given = []
        """The context of a reply that is not published yet."""
        self.expired_ids: set[str] = set()
        """The ids of the pending reply's sources that have expired."""
        self.history = []
        """A synced history that the program will continue later."""
        self.history_label = ""
        self.has_history_expired = False

        # The engine keeps these up to date.
        self.label = ""
        self.rows: dict[str, str] = {}
        """The names of the actions that have run, by label."""
        self.shown: dict[str, set[Word]] = {}
        """What each reader showed before this step."""
        self.is_judged = True

    # ---- what the user has -------------------------------------------------------------------------------------------

    @property
    def memory(self):
        return self.store.memory

    @property
    def me(self):
        return self.memory.for_user(self.user)

    @property
    def query(self) -> str:
        """A query that mentions every item's topic."""
        return f"Which {' or '.join(thing.topic for thing in self.things)} is it?"

    def chat(self, name: str | None):
        return self.me.conversation(need(name), agent=self.agent)

    def name_owner(self, thing: Thing) -> dict[str, str]:
        return {"user": SHARED if thing.is_shared else self.user, "agent": self.agent}

    def export_records(self) -> list[dict]:
        export = self.me.export()
        records = [row for row in export["memories"] + export["messages"] if row["agent"] != self.bystanders.agent]
        return records + [row for row in export["sessions"] if row.get("deduplication_key") != self.bystanders.agent]

    def list_missing_sources(self) -> set[str]:
        ids = {item.id for item in self.given}
        return ids and ids - {record["id"] for record in self.export_records()}

    def list_undone_sources(self) -> set[str]:
        ids = {item.id for item in self.given}
        withdrawn = [row for row in self.export_records() if row["id"] in ids and row.get("withdrawn")] if ids else []
        return {row["id"] for row in withdrawn if not is_abandonment(row["undo"])}

    def is_history_stored(self) -> bool:
        return bool(self.history and self.chat(self.history[0]["ref"]).messages(withdrawn=False))

    def list_things(self, chat: str | None, *, since: str = "") -> list[Thing]:
        return [thing for thing in self.things if chat and thing.chat == chat and thing.label >= since]

    def list_related(self, thing: Thing) -> list[Thing]:
        """Return the items that may change with this one: those on the same topic, except for later corrections."""
        same_topic = [other for other in self.things if other.topic == thing.topic]
        return [other for other in same_topic if other.role != "correction" or other.label <= thing.label]

    def need_question(self, thing: Thing):
        return self._need_message(thing.chat, "user", thing.fact)

    def need_answer(self, thing: Thing):
        return self._need_message(thing.chat, "assistant", thing.reply)

    def need_memory(self, thing: Thing, *, retired: bool = False):
        entries = self.memory.list(**self.name_owner(thing), retired=retired)
        return need([entry for entry in entries if str(thing.fact) in entry.text])[0]

    def _need_message(self, chat: str | None, role: str, word: Word):
        messages = self.chat(chat).messages()
        return need([message for message in messages if message.role == role and str(word) in message.text])[0]

    # ---- what the user does ------------------------------------------------------------------------------------------

    def add_thing(self, role="statement", *, about: Thing | None = None, **fields) -> Thing:
        """Create this step's item, either on a new topic or on the topic of `about`."""
        thing = Thing(self.label, about.topic if about else TOPICS[self.label], role, **fields)
        self.things.append(thing)
        self.expect.may_change([thing])
        return thing

    def send_twice(self, request):
        """Send a request, and check that sending it again stores nothing. Return the first result."""
        result = request()
        if self.is_judged:
            before = self.export_records()
            with suppress(NotFound, Conflict):
                request()
            if self.export_records() != before:
                raise NotIdempotent
        return result

    def create(self, thing: Thing, request) -> None:
        """Send the request that stores an item, and save it for a later retry."""
        self.send_twice(request)
        thing.retry = request

    def publish(self, event, key: str = ""):
        with self.memory.publisher() as publisher:
            return publisher.outcome(publisher.publish(event, key=key)).result

    def take_turn(self, thing: Thing, question: str, respond=None, **options) -> None:
        """Ask a question in an item's chat. The turn ends with the item's answer, unless `respond` is given."""

        def request():
            turn = self.chat(thing.chat).begin_turn(question, idempotency_key=thing.label, **options)
            if turn.answer:
                return
            if respond:
                respond(turn)
            else:
                turn.finish(thing.answer)

        self.create(thing, request)

    def learn(self, chat: str) -> None:
        self.send_twice(self.chat(chat).learn)
        self.last_learned[chat] = self.label

        self.expect.learns(self.list_things(chat))
        for thing in self.things:
            related = self.list_related(thing)
            if thing.role in {"correction", "retraction"} and any(other.chat == chat for other in related):
                self.expect.may_change(related, View.RECALL)

    def end_retries(self) -> None:
        for thing in self.things:
            thing.retry = None


def call_tool(thing: Thing, name: object, **arguments) -> dict:
    """Return a model's reply that calls a tool."""
    function = {"name": str(name), "arguments": json.dumps(arguments)}
    message = {"role": "assistant", "tool_calls": [{"id": thing.label, "type": "function", "function": function}]}
    return {"choices": [{"message": message, "finish_reason": "tool_calls"}]}
