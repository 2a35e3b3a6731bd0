"""The Strands store on a folder, as used by its manager and agents."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("strands.memory.types", reason="pip install '.[strands]'")

from strands import Agent
from strands.memory import MemoryManager
from strands.models import Model
from strands.tools.tools import validate_tool_use_name
from strands.vended_memory_stores.test_memory_store import TestMemoryStore

from mnemolog.client import SHARED, Memory
from mnemolog.integrations.strands import MnemologMemoryStore
from tests.support.lossy_memory import losing_answers

pytestmark = pytest.mark.unit


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MnemologMemoryStore]:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    found = MnemologMemoryStore(tmp_path / "data", user="ann")
    yield found
    asyncio.run(found.close())


def test_the_strands_memory_manager_can_add_and_search_memories(store: MnemologMemoryStore, tmp_path: Path) -> None:
    """A text extracted twice is stored once.

    Other agents can see it, but the store cannot see other users' memories.
    """
    manager = MemoryManager(stores=[store], add_tool_config=True)
    for _ in range(2):
        asyncio.run(manager.add("Ann likes tea.", {"metadata": {"sure": True}}))
    with Memory(tmp_path / "data") as memory:
        memory.add("Bob likes tea.", user="bob")
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann likes tea."]
    (found,) = asyncio.run(manager.search("tea"))
    assert (found.content, found.store_name, (found.metadata or {})["sure"]) == ("Ann likes tea.", "memory", True)
    assert len(asyncio.run(store.search("tea", {"max_search_results": 1}))) == 1


def test_shared_memories_are_labelled_and_the_agents_tool_cannot_delete_them(
    store: MnemologMemoryStore, tmp_path: Path
) -> None:
    """Pinned memories come first. Shared matches alternate with the user's own matches."""
    with Memory(tmp_path / "data", settings={"shared": True}) as memory:
        memory.add_many([{"text": "Ann likes tea."}, {"text": "Ann has a cat."}], user="ann")
        rules = memory.add_many([{"text": "Be brief.", "pinned": True}, {"text": "The tea is free."}], user=SHARED)
        assert [entry.content for entry in asyncio.run(store.search("tea"))] == [
            "shared memory: Be brief.",
            "Ann likes tea.",
            "shared memory: The tea is free.",
            "Ann has a cat.",
        ]
        assert "no memory" in asyncio.run(store._delete(rules[1].id))
        assert len(memory.list(user=SHARED)) == 2


def test_a_long_message_works_as_a_search_query(store: MnemologMemoryStore) -> None:
    """The manager uses the user's entire message as its query."""
    asyncio.run(store.add("Ann likes tea."))
    assert [found.content for found in asyncio.run(store.search("tea " * 2_000))] == ["Ann likes tea."]


def test_an_agent_can_delete_a_memory_by_the_id_from_a_search(store: MnemologMemoryStore, tmp_path: Path) -> None:
    [delete] = [tool for tool in MemoryManager(stores=[store]).tools if tool.tool_name == "delete_from_memory"]
    entry = asyncio.run(store.add("Ann likes tea."))
    with Memory(tmp_path / "data") as memory:
        other = memory.add("Bob likes tea.", user="bob")
        assert "no memory" in asyncio.run(delete(memory_id=other.id))
        assert "erased" in asyncio.run(delete(memory_id=entry.id))
        assert "no memory" in asyncio.run(delete(memory_id=entry.id))
        assert [left.user for left in memory.list()] == ["bob"]
    assert store.get_tools()
    store.writable = False
    assert not store.get_tools()


def test_invalid_arguments_are_rejected(store: MnemologMemoryStore, tmp_path: Path) -> None:
    """The framework's own stores also reject invalid arguments. An empty query finds nothing."""
    asyncio.run(store.add("Ann likes tea."))
    assert asyncio.run(store.search(" ")) == []
    with pytest.raises(ValueError, match="at least 1"):
        asyncio.run(store.search("tea", {"max_search_results": 0}))
    with pytest.raises(ValueError, match="content must not be empty"):
        asyncio.run(store.add(" "))
    for wrong in ({"max_search_results": 0}, {"name": " "}):
        with pytest.raises(ValueError, match="must"):
            MnemologMemoryStore(tmp_path / "data", user="ann", **wrong)
    store.writable = False
    with pytest.raises(ValueError, match="not writable"):
        asyncio.run(store.add("Ann likes coffee."))


def test_any_store_name_gives_a_valid_and_unique_tool_name(store):
    names = set()
    for store.name in ("user preferences", "user_preferences", "好み", "仕事", "x" * 100, "x" * 101):
        names.add(name := store.get_tools()[0].tool_name)
        validate_tool_use_name({"name": name})
    assert len(names) == 6


def test_random_additions_give_the_same_results_as_the_strands_store(store, tmp_path):
    async def run(one):
        rng = random.Random(4)
        await one.add("tea " * 100_000)
        for _ in range(40):
            n = rng.randrange(12)
            await one.add(f"tea {n}" + rng.choice(["", " ", "\n"]), {"n": n} if n % 2 else None)
        found = await one.search("tea", {"max_search_results": 200})
        return sorted((entry.content, entry.metadata.get("n")) for entry in found)

    with losing_answers(tmp_path / "data") as lossy:
        ours, theirs = MnemologMemoryStore(lossy, user="ann"), TestMemoryStore(name="theirs", persist=False)
        assert asyncio.run(run(ours)) == asyncio.run(run(theirs))


def test_extracting_a_text_again_does_not_undo_a_correction(store, tmp_path):
    entry = asyncio.run(store.add("Ann likes tea.", {"sure": True}))
    with Memory(tmp_path / "data") as memory:
        corrected = memory.update(entry.id, text="Ann likes coffee.")
        asyncio.run(store.add("Ann likes tea."))
        assert memory.list() == [corrected]


def test_the_delete_tool_only_retires_memories_in_retire_mode(store, tmp_path):
    careful = MnemologMemoryStore(tmp_path / "data", user="ann", retire=True)
    [delete], entry = careful.get_tools(), asyncio.run(store.add("Tea."))
    assert "restored" in delete.tool_spec["description"]
    asyncio.run(delete(memory_id=entry.id))
    asyncio.run(careful.close())
    with Memory(tmp_path / "data") as memory:
        assert [one.id for one in memory.list(user="ann", retired=True)] == [entry.id]


class ScriptedModel(Model):
    update_config = structured_output = None

    def __init__(self):
        self.requests = []

    def get_config(self):
        return {}

    async def stream(self, messages, *_others, **_options):
        self.requests.append(repr(messages))
        yield {"messageStart": {"role": "assistant"}}
        yield {"contentBlockDelta": {"delta": {"text": "Yes."}}}
        yield {"contentBlockStop": {}}
        yield {"messageStop": {"stopReason": "end_turn"}}


def test_earlier_chats_are_included_in_an_agents_request_only_if_enabled(store, tmp_path):
    model = ScriptedModel()
    with_chats = MnemologMemoryStore(tmp_path / "data", user="ann", chats=True)
    with Memory(tmp_path / "data") as memory:
        memory.add_many([{"text": f"Ann has parcel number {number}."} for number in range(20)], user="ann")
        for user, city in (("ann", "Oslo"), ("bob", "Lima")):
            memory.conversation("earlier", user=user).add("user", f"My parcel goes to the office in {city}.")
    for used in (store, with_chats):
        agent = Agent(model=model, memory_manager=MemoryManager(stores=[used]), callback_handler=None)
        agent("Which office does my parcel go to?")
    asyncio.run(with_chats.close())
    assert [("Oslo" in request, "Lima" in request) for request in model.requests] == [(False, False), (True, False)]


def test_a_pinned_memory_reaches_the_model_despite_closer_matches(store, tmp_path, caplog):
    model = ScriptedModel()
    agent = Agent(model=model, memory_manager=MemoryManager(stores=[store]), callback_handler=None)
    with Memory(tmp_path / "data") as memory:
        memory.add_many([{"text": f"Ann will bake cake number {number}."} for number in range(12)], user="ann")
        memory.add("Allergic to walnuts.", user="ann", pinned=True)
        agent("Which cake will I bake?")
        assert ("walnuts" in model.requests[0], "cake number" in model.requests[0]) == (True, True)
        assert "pinned" not in caplog.text
        for number in range(5):
            memory.add(f"Rule {number}.", user="ann", pinned=True)
    agent("Which cake will I bake?")
    assert "6 memories are pinned" in caplog.text


def test_a_message_is_dated_in_the_users_time_zone():
    zones = iter(["Asia/Seoul", "America/Lima"])
    with Memory(":memory:", model="hashing") as memory:
        memory.conversation("earlier", user="ann").add("user", "My parcel is late.", created="2020-01-01T20:00:00Z")
        store = MnemologMemoryStore(memory, user="ann", chats=True, timezone=lambda: next(zones))
        for day in ("2020-01-02", "2020-01-01"):
            assert day in asyncio.run(store.search("My parcel is late?"))[0].content
