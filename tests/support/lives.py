"""Random activity for one user, and a comparison of exports that ignores what imports may change."""

import json
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from difflib import unified_diff
from operator import itemgetter

from mnemolog.client import Conflict, NotFound

AGENTS = ("assistant", "assistant", "coder")
CHATS = ("one", "two", "three")
_STATEMENTS = [
    f"{start} {end}." for start in ("I live in", "I work at", "My cat is") for end in ("Oslo", "Rome", "Lima")
]
_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}(?:\.i?[0-9]*)?")
_TIMES_OF_STORING = {"imported", "updated", "until"}


class Life:
    """Performs random operations as Ann. `http` is a client for the same tenant."""

    def __init__(self, dice, memory, http):
        self.dice = dice
        self.memory = memory
        self.http = http
        self.memories = []
        self.messages = []
        self.undos = []
        self.sessions = []

    def live(self, steps):
        actions = {self.remember: 4, self.edit: 4, self.talk: 8, self.learn: 5, self.undo: 2, self.erase: 1}
        actions |= {self.open_session: 1, self.change_session: 3}
        self.remember()
        for action in self.dice.choices(list(actions), list(actions.values()), k=steps):
            with suppress(NotFound, Conflict):
                action()

    def choose_chat(self):
        return self.memory.conversation(self.dice.choice(CHATS), user="ann", agent=self.dice.choice(AGENTS))

    def remember(self):
        dice = self.dice
        options = {
            "key": dice.choice(["home", "drink"]),
            "metadata": {"n": dice.randrange(3)},
            "pinned": dice.random() < 0.5,
            "conversation": dice.choice(CHATS),
            "expires": datetime.now(UTC) + timedelta(days=9),
            "created": "2020-02-02",
        }
        chosen = {name: value for name, value in options.items() if dice.random() < 0.4}
        text = f"Ann likes {dice.choice(['tea', 'rum', 'jazz'])}."
        self.memories.append(self.memory.add(text, user="ann", agent=dice.choice(AGENTS), **chosen).id)

    def edit(self):
        identifier = self.dice.choice(self.memories)
        change = self.dice.choice(
            [{"text": "Ann likes opera."}, {"metadata": {"sure": True}}, {"pinned": True}, {"pinned": False}, None, {}]
        )
        if change:
            self.memory.update(identifier, **change)
        elif change is None:
            self.memory.retire(identifier)
        else:
            self.memory.restore(identifier)

    def talk(self):
        chat = self.choose_chat()
        text = " ".join(self.dice.sample(_STATEMENTS, self.dice.randint(1, 2)))
        self.messages.append(chat.add("user", text, name=self.dice.choice([None, "Ann"])))
        known = [*self.memory.list(user="ann"), *self.messages]
        given = self.dice.sample(known, min(len(known), self.dice.randrange(3)))
        echo = given[0].text if given and self.dice.random() < 0.5 else "Noted"
        self.messages.append(chat.add("assistant", f"{echo}!", given=given))

    def learn(self):
        self.talk()
        last = self.messages[-1]
        learned = self.memory.conversation(last.conversation, user="ann", agent=last.agent).learn()
        self.memories += [entry.id for entry in learned.added]

    def undo(self):
        reverses = self.undos and self.dice.random() < 0.4
        about = {"of": self.undos.pop()} if reverses else {"conversation": self.dice.choice(CHATS)}
        self.undos.append(self.memory.undo(user="ann", **about).apply().id)

    def erase(self):
        if self.messages and self.dice.random() < 0.7:
            message = self.dice.choice(self.messages)
            self.memory.conversation(message.conversation, user="ann", agent=message.agent).delete_message(message.id)
        elif len(self.memories) > 1:
            self.memory.delete(self.dice.choice(self.memories[1:]))

    def open_session(self):
        """Open a session in a new space, owned by either Ann or the program."""
        http = self.dice.choice(self.http)
        space = http.post("/api/v2/memory/new/", json={"description": "first"}).json()["memorySpaceId"]
        http.patch(f"/api/v2/memory/{space}/", json={"description": self.dice.choice(["first", "second"])})
        extraction = {"type": "extract_memories", "trigger": {"ttl": 90_000}, "opts": {"softDelete": False}}
        new = {
            "participants": ["ann"],
            "description": "a",
            "deduplicationKey": "k",
            "lifecycleStrategies": [extraction],
        }
        session = http.post(f"/api/v2/memory/{space}/sessions/", json=new).raise_for_status().json()
        self.sessions.append(f"/api/v2/memory/{space}/sessions/{session['id']}/")

    def change_session(self):
        if not self.sessions:
            self.open_session()
        http = self.http[0]
        session = self.dice.choice(self.sessions)
        for text in self.dice.sample(_STATEMENTS, 2):
            emitter = self.dice.choice([{"type": "user", "id": "ann"}, {"type": "agent"}])
            http.post(f"{session}events/", json={"body": {"content": text}, "emitter": emitter}).raise_for_status()
        event = f"{session}events/{self.dice.randrange(3)}/"
        match self.dice.randrange(3):
            case 0:
                http.patch(event, json={"body": {"content": self.dice.choice(_STATEMENTS)}})
            case 1:
                http.delete(event)
            case _:
                http.patch(session, json={"description": self.dice.choice("abc"), "metadata": {"n": 1}})


def group_by_agent(export):
    """Return an export with its records grouped by agent. An import preserves only each agent's own order."""
    return export | {kind: sorted(export[kind], key=itemgetter("agent")) for kind in ("memories", "messages")}


def assert_same(export, expected):
    """Compare two exports, ignoring ids, the user's name, storage times and the order between agents."""
    ours, theirs = (json.dumps(_normalize(group_by_agent(one)), indent=1).splitlines() for one in (export, expected))
    difference = "\n".join(unified_diff(theirs, ours, n=12, lineterm=""))
    assert not difference, difference


def _normalize(export):
    """Replace each id with its row's position, and remove the user's name and the storage times.

    Other ids, such as those of undos and erased items, are numbered per field in order of appearance.
    """
    kinds = ("memories", "messages", "spaces", "sessions")
    names = {row["id"]: f"{kind} {nth}" for kind in kinds for nth, row in enumerate(export[kind])}
    others = {}

    def walk(value, field, stored):
        if isinstance(value, list):
            return [walk(item, field, stored) for item in value]
        if isinstance(value, dict):
            left_out = _TIMES_OF_STORING | ({"created"} if stored else set())
            return {name: walk(item, name, stored) for name, item in sorted(value.items()) if name not in left_out}
        if not isinstance(value, str) or not _ID.fullmatch(value):
            return "the person" if value == export["user"] else value
        if field in {"piece", "seen_by"}:
            return others.setdefault(("piece", value), f"piece {len(others)}")
        if field == "id" and value not in names:
            return "gone"
        return names.get(value) or others.setdefault((field, value), f"other {len(others)}")

    stored = {"spaces", "sessions", "hold"}
    return {name: walk(value, name, name in stored) for name, value in sorted(export.items()) if name != "credentials"}
