"""Compare conditional writes with small models, while sessions and keyed memories end and their names are reused.

The models share no code with the product. They follow guarantees 1 and 4: a writer is stale if they have missed
something that still exists, and no number from an earlier session or memory matches, except 0.
"""

import random
from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Conflict, NotFound
from tests.support.clocks import pass_days

pytestmark = pytest.mark.unit


class Store:
    """A folder that is restarted, or rebuilt from its exported log, in which erased facts are missing."""

    def __init__(self, folder):
        self._folder = folder
        self.memory = Memory(folder, model="hashing")

    def restart(self, *, from_log):
        self.memory.close()
        if from_log:
            export, copy = (self._folder.with_name(f"{self._folder.name}-{end}") for end in ("export", "copy"))
            self.run("audit", "export", str(export))
            self._folder = copy
            self.run("audit", "import", str(export))
        self.memory = Memory(self._folder, model="hashing")

    def expire(self, policy):
        self.memory.set_retention(**{policy: 0})
        self.run("retention", "sweep")
        self.memory.set_retention(**{policy: None})

    def run(self, *arguments):
        assert main([*arguments, "--data", str(self._folder)]) == 0


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    store = Store(tmp_path / "data")
    yield store
    store.memory.close()


@dataclass
class Model:
    """A session name. `events` has the marker of each event that was appended, or None once it is gone.

    The events before `first` belonged to earlier sessions.
    """

    id: str | None = None
    events: list[int | None] = field(default_factory=list)
    first: int = 0

    def list_live(self):
        return [(sequence, marker) for sequence, marker in enumerate(self.events) if marker is not None]

    def accepts(self, expected, session_id):
        if session_id not in {None, self.id}:
            return False
        if expected is None:
            return True
        if 0 < expected <= self.first:
            return False
        return expected <= len(self.events) and all(marker is None for marker in self.events[expected:])


def append(session, model, rng, marker, known_ids):
    """Append one or several events with a random condition, and return whether the product accepted them."""
    expected = rng.choice(
        [
            None,
            0,
            model.first,
            rng.randint(0, model.first),
            *range(max(len(model.events) - 3, 0), len(model.events) + 2),
        ]
    )
    session_id = rng.choice([None, None, *known_ids[-2:]])
    events = [{"type": "step", "body": {"marker": marker}}] * rng.choice([1, 1, 3])
    try:
        if len(events) == 1:
            stored = [session.add(**events[0], expected=expected, session_id=session_id)]
        else:
            stored = session.add_many(events, expected=expected, session_id=session_id)
    except (Conflict, NotFound):
        stored = []

    assert bool(stored) == model.accepts(expected, session_id), (model, expected, session_id)
    for event in stored:
        assert event.sequence == len(model.events)
        model.events.append(marker)
    if stored and model.id is None:
        model.id = stored[0].session_id
        assert model.id not in known_ids
        known_ids.append(model.id)
    return bool(stored)


@pytest.mark.parametrize("seed", range(2))
def test_guarantee_4_conditional_appends_agree_with_a_model(store, seed):
    rng, model, known_ids, outcomes, endings = random.Random(seed), Model(), [], set(), set()
    for marker in range(1, 200):
        if marker % 50 == 0:
            store.restart(from_log=marker != 100)
        session = store.memory.session("order", user="ann")

        chance = rng.random()
        if model.id and (chance < 0.06 or marker == 149):
            ending = "expiry" if len(known_ids) % 2 and model.list_live() else "deletion"
            store.expire("message_days") if ending == "expiry" else session.delete()
            endings.add(ending)
            model = Model(events=[None] * len(model.events), first=len(model.events))
        elif chance < 0.35 and (live := model.list_live()):
            sequence, _ = rng.choice(live[-2:])
            session.delete_event(sequence)
            model.events[sequence] = None
        else:
            outcomes.add(append(session, model, rng, marker, known_ids))

        assert [(event.sequence, event.body["marker"]) for event in session.events()] == model.list_live()

    assert outcomes == {True, False}
    assert endings == {"expiry", "deletion"}, "choose another seed"
    store.run("audit", "verify")


@dataclass
class KeyModel:
    """A memory key. `seen` has every version that a reader of the key could have seen."""

    current: object = None
    seen: list[int] = field(default_factory=lambda: [0])
    retired: list[str] = field(default_factory=list)

    def take(self, entry):
        assert entry.version > self.seen[-1], (entry, self.seen)
        self.seen.append(entry.version)
        self.current = entry


def put(memory, model, rng):
    """Write the key with a random condition, and return whether the product accepted that."""
    right = model.current.version if model.current else 0
    expected = rng.choice([None, right, right, 0, model.seen[-1], rng.choice(model.seen)])
    try:
        entry = memory.add(f"Text {len(model.seen)}", user="ann", key="home", expected=expected)
    except Conflict:
        entry = None
    assert (entry is not None) == (expected in {None, right}), (model, expected)
    if entry:
        model.take(entry)
    return entry is not None


@pytest.mark.parametrize("seed", range(2))
def test_guarantee_4_conditional_writes_of_a_key_agree_with_a_model(store, monkeypatch, seed):
    rng, model, outcomes, actions = random.Random(seed), KeyModel(), set(), set()
    endings = ("delete", "retire", "retire", "policy", "own expiry")
    for step in range(1, 160):
        if step % 40 == 0:
            store.restart(from_log=step != 80)
        memory, entry = store.memory, model.current

        action = "put" if rng.random() < 0.6 else rng.choice(endings) if entry else "restore"
        match action:
            case "delete":
                memory.delete(entry.id)
            case "retire":
                memory.retire(entry.id, expected=entry.version)
                model.retired.append(entry.id)
            case "policy":
                store.expire("memory_days")
                model.retired.clear()
            case "own expiry":
                entry = memory.update(entry.id, text="Passing", expected=entry.version)
                model.take(entry)
                model.take(memory.add("Soon", user="ann", key="home", expires=entry.updated + timedelta(hours=1)))
                pass_days(monkeypatch, 1)
            case "restore" if model.retired:
                model.take(memory.restore(model.retired.pop(rng.randrange(len(model.retired)))))
                assert memory.history(model.current.id)[-1].version == model.current.version
            case _:
                action = "put"
                outcomes.add(put(memory, model, rng))
        actions.add(action)
        if action in endings:
            model.current = None

        listed = [entry for entry in memory.list(user="ann", key="home") if not entry.retired]
        assert listed == ([model.current] if model.current else [])

    assert outcomes == {True, False}
    assert actions == {*endings, "put", "restore"}, "choose another seed"
    store.run("audit", "verify")
