"""LangGraph's store on a folder: namespaces, filters, search and batches."""

from __future__ import annotations

import asyncio
import random
import uuid
from collections.abc import Iterator
from datetime import date
from pathlib import Path

import pytest

pytest.importorskip("langgraph.store.base", reason="pip install '.[langgraph]'")

from langgraph.store.base import GetOp, PutOp
from langgraph.store.memory import InMemoryStore

from mnemolog.client import AsyncMemory, Invalid, Memory, Unavailable
from mnemolog.integrations.langgraph import MnemologStore
from tests.support.lossy_memory import losing_answers

pytestmark = pytest.mark.unit
ANN, BOB = ("memories", "ann"), ("memories", "bob")
PERSON = ("memories", "{user}")


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MnemologStore]:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    found = MnemologStore(tmp_path / "data", user_from=())
    yield found
    asyncio.run(found.close())


def test_a_value_is_replaced_and_deleted_by_its_key(store: MnemologStore) -> None:
    store.put(ANN, "diet", {"text": "eats everything", "n": [1, {"a": None}]})
    store.put(BOB, "diet", {"text": "vegan"})
    first = store.get(ANN, "diet")
    store.put(ANN, "diet", {"text": "vegetarian"})
    second = store.get(ANN, "diet")
    assert first is not None
    assert second is not None
    assert (first.value, second.value) == ({"text": "eats everything", "n": [1, {"a": None}]}, {"text": "vegetarian"})
    assert (first.created_at, first.updated_at < second.updated_at) == (second.created_at, True)
    store.delete(ANN, "diet")
    store.delete(ANN, "diet")
    assert store.get(ANN, "diet") is None
    assert store.list_namespaces() == [BOB]


def test_a_search_covers_all_namespaces_below_a_prefix(store: MnemologStore) -> None:
    store.put(ANN, "a", {"text": "likes tea", "score": 1})
    store.put(BOB, "b", {"text": "likes tea as well", "score": 5})
    store.put(("other",), "c", {"text": "likes tea", "score": 9})
    store.put(ANN, "d", {"text": "tea tea tea", "score": 7}, index=False)
    assert {item.key for item in store.search(("memories",))} == {"a", "b", "d"}
    assert {item.key for item in store.search(("memories",), filter={"score": {"$gt": 1, "$lt": float("inf")}})} == {
        "b",
        "d",
    }
    assert [item.key for item in store.search(("memories",), filter={"score": {"$eq": 5}})] == ["b"]
    assert {item.key for item in store.search(("memories",), query="tea")} == {"a", "b"}
    pages = [store.search((), limit=1, offset=offset) for offset in range(5)]
    assert {item.key for page in pages for item in page} == {"a", "b", "c", "d"}
    assert store.list_namespaces(prefix=("memories",), max_depth=1) == [("memories",)]


def test_a_long_message_works_as_a_search_query(store: MnemologStore) -> None:
    """Graphs use a chat's last message as their query."""
    store.put(ANN, "a", {"text": "likes tea"})
    assert [item.key for item in store.search(ANN, query="tea " * 2_000)] == ["a"]


def test_a_filter_compares_lists_and_objects_as_a_whole(store: MnemologStore) -> None:
    """Also checks that an empty query is ignored, that a namespace may be a list, and that nothing equals NaN."""
    store.put(ANN, "a", {"tags": ["draft"], "by": {"name": "Ann", "team": 1}})
    store.put(ANN, "b", {"tags": ["draft", "old"], "by": {"name": "Bob", "team": 1}})
    store.put(ANN, "c", {"tags": []})
    filters = {"a": {"tags": ["draft"]}, "b": {"by": {"name": "Bob"}}, "c": {"tags": []}}
    for key, wanted in filters.items():
        assert [item.key for item in store.search(ANN, filter=wanted)] == [key]
    assert [item.key for item in store.search(ANN, query="draft", filter={"tags": ["draft"]})] == ["a"]
    assert {item.key for item in store.search(["memories"], query="")} == {"a", "b", "c"}  # type: ignore[arg-type]
    assert store.search(ANN, filter={"score": {"$eq": float("nan")}}) == []


def test_a_prefix_matches_only_whole_namespace_labels(store: MnemologStore) -> None:
    for namespace in (("a",), ("a", "b"), ("a", "b", "c"), ("a", "bc"), ("a-b",), ("a", "b-c"), ("b",)):
        store.put(namespace, "k", {"n": 1})
    assert [item.namespace for item in store.search(("a", "b"))] == [("a", "b"), ("a", "b", "c")]
    assert {item.namespace[0] for item in store.search(("a",))} == {"a"}
    assert store.list_namespaces(max_depth=1, limit=2) == [("a",), ("a-b",)]
    assert store.list_namespaces(max_depth=1, offset=2) == [("b",)]
    assert store.list_namespaces(suffix=("c",)) == [("a", "b", "c")]


def test_a_batch_runs_reads_before_writes_and_the_last_write_wins(store: MnemologStore) -> None:
    store.put(ANN, "k", {"n": 1})
    operations = [PutOp(ANN, "k", {"n": 2}), GetOp(ANN, "k"), PutOp(ANN, "k", {"n": 3})]
    found = store.batch(operations)
    assert [getattr(one, "value", None) for one in found] == [None, {"n": 1}, None]
    assert getattr(store.get(ANN, "k"), "value", None) == {"n": 3}


def test_forgetting_a_user_erases_the_namespace(store: MnemologStore, tmp_path: Path) -> None:
    """Each namespace maps to a user in the underlying memory."""
    store.put(ANN, "k", {"n": 1})
    with Memory(tmp_path / "data") as memory:
        memory.forget(user="memories.ann")
    assert store.get(ANN, "k") is None


def test_memories_of_another_agent_can_be_used_through_the_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another agent's memories can be searched, read and deleted like store items, by key or by id."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        tea = memory.add("Ann likes tea.", user="ann")
        memory.add("Ann is vegetarian.", user="ann", key="diet")
        store = MnemologStore(tmp_path, user_from=(), agent="assistant")
        store.put(("ann",), "home", {"city": "Oslo"})
        values = {tea.id: {"text": "Ann likes tea."}, "diet": {"text": "Ann is vegetarian."}, "home": {"city": "Oslo"}}
        assert {item.key: item.value for item in store.search(("ann",))} == values
        assert {item.key: item.value for item in store.search(("ann",), query="tea")} == values
        for key, value in values.items():
            item = store.get(("ann",), key)
            assert item is not None
            assert item.value == value
            assert store.get(("bob",), key) is None
            store.delete(("ann",), key)
        assert memory.list() == []
        asyncio.run(store.close())


@pytest.fixture
def memory(store, tmp_path):
    with Memory(tmp_path / "data") as opened:
        yield opened


@pytest.fixture
def personal(store, tmp_path):
    opened = MnemologStore(tmp_path / "data", user_from=PERSON)
    yield opened
    asyncio.run(opened.close())


NAMESPACES = [ANN, BOB, (*ANN, "work"), ("memories",), ("ann",), ("ann", "x"), ("docs", "a b/ü"), ("memories", "anna")]
FIELDS = [
    None,
    True,
    0,
    1,
    1.0,
    "1",
    "a",
    "",
    [],
    ["a"],
    ["a", "b"],
    [1],
    [{"a": 1}],
    {},
    {"a": 1},
    {"a": [1], "gt": 2},
]


def as_rows(items):
    return sorted((item.namespace, item.key, repr(item.value)) for item in items if item)


@pytest.mark.parametrize("user_from", [PERSON, pytest.param([PERSON, ("{user}",)], marks=pytest.mark.slow)])
def test_random_operations_give_the_same_results_as_the_langgraph_store(store, tmp_path, user_from):
    """The first third of the operations run without `user_from`. Their items are migrated after the second third."""
    rng, theirs = random.Random(len(str(user_from))), InMemoryStore()
    with losing_answers(tmp_path / "data") as lossy:
        for step in range(90):
            ours = MnemologStore(lossy, user_from=user_from if step >= 30 else ())
            if step == 60:
                ours.migrate()
            namespace, key = rng.choice(NAMESPACES), rng.choice(["a", "..b", str(uuid.UUID(int=1))])
            value = {"n": rng.choice([0, 2.5, "3", True]), rng.choice("xy"): rng.choice(FIELDS)}
            write = PutOp(namespace, key, value if rng.random() < 0.8 else None)
            ours.batch([write])
            theirs.batch([write])
            assert as_rows([ours.get(namespace, key)]) == as_rows([theirs.get(namespace, key)])
            field, prefix = rng.choice(FIELDS), namespace[: rng.randrange(4)]
            wanted = rng.choice([None, {"x": field}, {"x": {"$ne": field}}, {"x": {"$eq": field}}, {"n": {"$gte": 1}}])
            search = {"filter": wanted, "limit": 50, "query": "n" if step % 5 == 0 else None}
            assert as_rows(ours.search(prefix, **search)) == as_rows(theirs.search(prefix, **search)), search
            if step % 5 == 0:  # LangGraph's own list keeps empty namespaces
                held = {item.namespace[:2] for item in theirs.search(prefix, limit=50)}
                assert ours.list_namespaces(prefix=prefix, max_depth=2) == sorted(held)


def test_large_values_and_times_are_kept(store, memory):
    large = {"content": "é" * 450_000}
    store.put(ANN, "large", large)
    with pytest.raises(Invalid, match="1 MiB"):
        store.put(ANN, "large", {"content": "x" * 1_100_000})
    assert store.get(ANN, "large").value == large
    (entry,) = memory.list()
    memory.update(entry.id, text=f"Title {entry.text}")
    assert store.get(ANN, "large").value == {"content": f"Title {large['content']}"}
    store.put(ANN, "day", {"at": date(2026, 1, 2), "id": uuid.UUID(int=1)})
    (item,) = store.search(ANN, filter={"at": date(2026, 1, 2)})
    assert item.value == {"at": "2026-01-02", "id": str(uuid.UUID(int=1))}


def test_a_corrected_text_is_written_back_to_its_field(store, memory):
    for value, index, text, expected in [
        ({"fact": "ill"}, None, "well", {"fact": "well"}),
        ({"a": {"b": "ill"}, "n": 1}, ["a.b"], "well", {"a": {"b": "well"}, "n": 1}),
        ({"a": "Bob", "b": "ill"}, ["a", "b"], "Bob\nwell", {"a": "Bob", "b": "well"}),
        ({"a": "ill", "n": 1}, None, '{"a": "well", "n": 2}', {"a": "well", "n": 2}),
        ({"kind": "M", "content": {"content": "ill"}}, None, "well", {"kind": "M", "content": {"content": "well"}}),
        ({"a": "ill", "n": 1}, False, "well", {"text": "well"}),
    ]:
        store.put(BOB, "health", value, index=index)
        memory.update(memory.list()[0].id, text=text)
        assert store.get(BOB, "health").value == expected
    assert len(store.search(BOB, filter={"text": "well"})) == 1


def test_items_from_earlier_releases_are_migrated_with_their_corrections(personal, memory):
    for key in ("kept", "corrected"):
        for text in ("first", "second"):  # the old format of put(…, index=["text"])
            metadata = {"value": {"text": text, "n": 1}, "hidden": False}
            entry = memory.add(text, user="memories.ann", agent="langgraph", key=key, metadata=metadata)
    memory.update(entry.id, text="third")
    for left in (2, 0):
        assert {item.key: item.value for item in personal.search(ANN)} == {
            "kept": {"text": "second", "n": 1},
            "corrected": {"text": "third", "n": 1},
        }
        assert personal.migrate() == left
    assert personal.get(ANN, "corrected").created_at == entry.created


def test_an_interrupted_migration_loses_and_duplicates_nothing(store, personal, memory, monkeypatch):
    async def fail(*_):
        raise Unavailable

    store.put(ANN, "k", {"n": 1})
    with monkeypatch.context() as patch:
        patch.setattr(AsyncMemory, "delete", fail)
        with pytest.raises(Unavailable):
            personal.migrate()
    assert [item.value for item in personal.search(ANN)] == [{"n": 1}]
    personal.migrate()
    assert [entry.user for entry in memory.list()] == ["ann"]


def test_forgetting_a_user_erases_all_their_namespaces(personal, memory):
    for namespace in (ANN, (*ANN, "work"), BOB, ("memories", "cy@example%2Eorg"), ("docs", "ann")):
        personal.put(namespace, "k", {"n": 1})
    memory.forget(user="ann")
    memory.forget(user="cy@example.org")
    assert personal.list_namespaces() == [("docs", "ann"), BOB]
    with pytest.raises(Invalid, match="user_from"):
        MnemologStore(user_from=("memories", "{user_id}"))


def test_a_put_replaces_a_memory_without_a_key(store, memory):
    entry = memory.add("tea", user="ann", agent="langgraph", metadata={"value": {"price": 3}})
    assert store.get(("ann",), entry.id).value == {"text": "tea"}
    store.put(("ann",), entry.id, {"text": "coffee"})
    assert [(one.id, one.text) for one in memory.list()] == [(entry.id, "coffee")]


def test_ranking_does_not_depend_on_namespaces(store):
    for number, text in enumerate(["green tea", "hot green tea", "tea with milk and sugar", "a red car"]):
        store.put(("together",), text, {"text": text})
        store.put(("apart", str(number // 3)), text, {"text": text})
    together, apart = (store.search((name,), query="green tea") for name in ("together", "apart"))
    assert [(item.key, item.score) for item in apart] == [(item.key, pytest.approx(item.score)) for item in together]


def test_paging_continues_beyond_the_limit_of_a_single_search(store):
    store.batch([PutOp(ANN, str(n), {"text": f"tea {n}"}) for n in range(110)])
    pages = [store.search(ANN, query="tea", limit=100, offset=offset) for offset in (0, 100)]
    assert sorted(int(item.key) for page in pages for item in page) == list(range(110))


def test_retired_items_are_hidden_until_they_are_restored(memory, tmp_path):
    store = MnemologStore(tmp_path / "data", user_from=(), retire=True)
    entry = memory.add("tea", user="ann", agent="langgraph")
    store.delete(("ann",), entry.id)
    assert (store.get(("ann",), entry.id), store.list_namespaces()) == (None, [])
    memory.restore(entry.id)
    assert store.get(("ann",), entry.id).value == {"text": "tea"}
    asyncio.run(store.close())


def test_the_store_must_be_told_which_namespaces_are_personal(tmp_path):
    with pytest.raises(TypeError, match="user_from"):
        MnemologStore(tmp_path / "data")
