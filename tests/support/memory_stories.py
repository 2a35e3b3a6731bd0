"""Shared tests for `Memory`, run against every kind of backend."""

from __future__ import annotations

import asyncio
import threading
import uuid
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from mnemolog.client import AsyncMemory, Conflict, Invalid, Memory, NotFound
from tests.support.waiting import until


class Waited:
    """A synchronous wrapper for an `AsyncMemory` and its results, which runs each call on another thread's loop."""

    def __init__(self, inner: Any, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.inner = inner
        self.loop = loop or asyncio.new_event_loop()
        if loop is None:
            threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.inner, name)
        if name == "conversation":
            return lambda *args, **fields: Waited(found(*args, **fields), self.loop)
        return lambda *args, **fields: asyncio.run_coroutine_threadsafe(found(*args, **fields), self.loop).result()


def opened(kind: str, *where: Any, **how: Any) -> Any:
    """Return a sync or async client with the same blocking interface."""
    return Memory(*where, **how) if kind == "sync" else Waited(AsyncMemory(*where, **how))


class Remembers:
    """The shared tests. Subclasses provide the `memory` fixture."""

    @pytest.fixture
    def user(self) -> str:
        return f"ann-{uuid.uuid4().hex[:12]}"

    def test_a_turn_recalls_and_records_what_it_was_given(self, memory: Any, user: str) -> None:
        fact = memory.add("Her daughter likes horses.", user=user)
        earlier = memory.conversation("monday", user=user, title="Family")
        said = earlier.add("user", "My daughter is called Mia", name="Ann", created=datetime(2024, 5, 8, tzinfo=UTC))
        until(lambda: not memory.search_messages("daughter", user=user).missing)
        (hit,) = hits = memory.search_messages("daughter", user=user, until=said.created.date())
        assert (hit.id, hit.role, hit.name, hit.conversation, hit.given) == (said.id, "user", "Ann", "monday", None)
        assert [one.title for one in memory.conversations(user=user)] == ["Family"]

        talk = memory.conversation("today", user=user)
        question = talk.add("user", "A present for my daughter?")
        context = talk.context(question.text)
        assert [item.id for item in context.items] == [said.id, fact.id]
        assert "[2024-05-08] user Ann: My daughter is called Mia" in f"{context}"
        assert len(memory.context(question.text, user=user).items) == 3
        answers = [talk.add("assistant", "A pony.", given=given) for given in (context, hits, [])]
        assert [len(answer.given) for answer in answers] == [2, 1, 0]
        assert (memory.answers(fact.id), memory.answers(said.id)) == (answers[:1], answers[:2])
        with pytest.raises(Invalid, match="given"):
            talk.add("assistant", "A pony.", given=context.text)

    def test_guarantee_5_an_added_memory_is_found_by_id_list_and_search(self, memory: Any, user: str) -> None:
        before = datetime.now(UTC) - timedelta(minutes=1)
        entry = memory.add("Ann prefers dark mode.", user=user, metadata={"topic": "ui", "b": [1, None]})
        assert (entry.text, entry.user, entry.agent, entry.key) == ("Ann prefers dark mode.", user, "assistant", None)
        assert (entry.metadata, entry.version) == ({"topic": "ui", "b": [1, None]}, 1)
        assert before < entry.created == entry.updated < before + timedelta(minutes=9)
        assert memory.get(entry.id) == entry
        assert list(memory.list(user=user)) == [entry]
        (hit,) = memory.search("dark mode", user=user)
        assert (hit.id, hit.text, hit.metadata) == (entry.id, entry.text, entry.metadata)
        assert 0 < hit.score <= 1
        assert hit.similarity is not None
        assert not memory.search("dark mode", user=user, agent="another")
        assert not memory.search("dark mode", user="somebody else")

    def test_adding_under_a_key_replaces_its_memory(self, memory: Any, user: str) -> None:
        """The history keeps both versions, and deletion frees the key."""
        first = memory.add("eats everything", user=user, key="diet", metadata={"sure": False})
        second = memory.add("is vegetarian", user=user, key="diet")
        assert (second.id, second.key, second.version, second.metadata) == (first.id, "diet", 2, {"sure": False})
        assert [version.text for version in memory.history(first.id)] == ["eats everything", "is vegetarian"]
        assert [entry.text for entry in memory.list(user=user)] == ["is vegetarian"]
        memory.add("eats at noon", user=user, key="diet", agent="planner")
        assert list(memory.list(user=user, agent="assistant", key="diet")) == [second]
        assert [entry.agent for entry in memory.list(user=user, key="diet")] == ["assistant", "planner"]
        assert memory.list(user=user, agent="assistant", key="die") == []
        memory.delete(first.id)
        assert memory.list(user=user, agent="assistant", key="diet") == []
        assert memory.add("is vegan", user=user, key="diet", expected=0).version > second.version

    def test_guarantee_4_a_lost_update_is_refused(self, memory: Any, user: str) -> None:
        entry = memory.add("a", user=user, key="k", expected=0)
        memory.update(entry.id, text="b", expected=1)
        with pytest.raises(Conflict, match="version 2") as refused:
            memory.update(entry.id, text="c", expected=1)
        assert refused.value.existing == entry.id
        with pytest.raises(Conflict):
            memory.add("c", user=user, key="k", expected=0)
        assert memory.get(entry.id).text == "b"

    def test_an_update_changes_only_the_given_fields(self, memory: Any, user: str) -> None:
        entry = memory.add("a", user=user, metadata={"x": 1})
        assert memory.update(entry.id, text="b").metadata == {"x": 1}
        changed = memory.update(entry.id, metadata={"y": 2})
        assert (changed.text, changed.metadata, changed.version) == ("b", {"y": 2}, 3)
        with pytest.raises(Invalid):
            memory.update(entry.id)

    def test_guarantee_7_a_deleted_memory_is_gone_from_every_read(self, memory: Any, user: str) -> None:
        entry = memory.add("a secret", user=user)
        memory.delete(entry.id)
        for ask in (memory.get, memory.delete, memory.history, lambda which: memory.update(which, text="x")):
            with pytest.raises(NotFound):
                ask(entry.id)
        assert (memory.list(user=user), memory.search("secret", user=user)) == ([], [])

    def test_paging_returns_each_memory_once_in_insertion_order(self, memory: Any, user: str) -> None:
        """Pages follow insertion order without duplicates, even during additions."""
        texts = [f"fact {n}" for n in range(7)]
        for text in texts:
            memory.add(text, user=user, agent="a" if text < "fact 4" else "b")
        page = memory.list(user=user, limit=3)
        memory.add("later", user=user)
        found = [entry.text for entry in page]
        while page.next:
            page = memory.list(user=user, limit=3, after=page.next)
            found += [entry.text for entry in page]
        assert found == [*texts, "later"]
        assert [entry.text for entry in memory.list(user=user, agent="b")] == texts[4:]

    def test_metadata_conditions_filter_lists_and_searches(self, memory: Any, user: str) -> None:
        """Metadata filters are applied before the limit."""
        for n in range(6):
            memory.add(f"likes colour {n}", user=user, metadata={"score": n, "topic": {"name": "ui" if n % 2 else "x"}})
        where = {"score": {"$gte": 2}, "topic.name": "ui"}
        assert [entry.metadata["score"] for entry in memory.list(user=user, where=where)] == [3, 5]
        hits = memory.search("likes colour", user=user, where=where, limit=2)
        assert sorted(hit.metadata["score"] for hit in hits) == [3, 5]
        with pytest.raises(Invalid, match="score"):
            memory.list(user=user, where={"score": {"$near": 2}})

    def test_a_search_as_of_a_past_time_returns_the_text_of_that_time(self, memory: Any, user: str) -> None:
        entry = memory.add("lives in Graz", user=user)
        memory.update(entry.id, text="lives in Wien")
        (hit,) = memory.search("lives in", user=user, as_of=entry.updated.isoformat())
        assert (hit.id, hit.text, hit.version) == (entry.id, "lives in Graz", 1)
        today = datetime.now(UTC)
        for to_its_end in (today.date(), today.date().isoformat(), today + timedelta(minutes=1)):
            assert [hit.text for hit in memory.search("lives in", user=user, as_of=to_its_end)] == ["lives in Wien"]
        assert memory.search("lives in", user=user, as_of=today.date() - timedelta(days=1)) == []

    def test_guarantee_7_forgetting_a_user_erases_their_data_for_every_agent(self, memory: Any, user: str) -> None:
        memory.add("likes tea", user=user)
        memory.add("likes tea", user=user, agent="planner", key="tea")
        memory.conversation("Monday", user=user).add("user", "hello")
        memory.add("likes coffee", user=f"{user}/else")
        known = {person.user: (person.memories, person.messages) for person in memory.people()}
        assert (known[user], known[f"{user}/else"]) == ((2, 1), (1, 0))
        assert memory.forget(user=user).agents == 2
        assert user not in {person.user for person in memory.people()}
        assert (memory.list(user=user), memory.conversation("Monday", user=user).messages()) == ([], [])
        assert len(memory.list(user=f"{user}/else")) == 1
        assert memory.add("is back", user=user, agent="planner", key="tea", expected=0).version == 1
        with pytest.raises(NotFound):
            memory.forget(user="nobody")

    def test_many_memories_are_added_in_one_call(self, memory: Any, user: str) -> None:
        """The batch needs several requests, and the results keep their order."""
        many = [{"text": f"fact {n}", "key": f"k{n}", "metadata": {"n": n}} for n in range(130)]
        added = memory.add_many([*many, {"text": "a plan", "agent": "planner"}], user=user)
        assert [entry.text for entry in added] == [*(one["text"] for one in many), "a plan"]
        assert {entry.key: entry.metadata for entry in memory.list(user=user, agent="assistant", limit=200)} == {
            one["key"]: one["metadata"] for one in many
        }
        assert memory.search("fact 7", user=user, where={"n": 7})[0].text == "fact 7"
        for wrong in ({"text": "x", "topic": "ui"}, {"key": "k"}, {"text": "x", "created": "yesterday"}):
            with pytest.raises(Invalid, match=r"topic|text|created"):
                memory.add_many([{"text": "not kept"}, wrong], user=user)
        assert memory.add_many([], user=user) == []
        assert len(memory.list(user=user, limit=200)) == 131

    def test_one_conflict_in_a_batch_does_not_stop_the_other_memories(self, memory: Any, user: str) -> None:
        """The conflict is raised after the others are stored. For duplicate keys, the later item wins."""
        memory.add("likes tea", user=user, key="drink")
        some = [{"text": "a"}, {"text": "likes gin", "key": "drink", "expected": 0}, {"text": "b", "key": "k"}]
        with pytest.raises(Conflict) as refused:
            memory.add_many([*some, {"text": "c", "key": "k"}], user=user)
        assert refused.value.existing == memory.list(user=user, key="drink")[0].id
        assert sorted(entry.text for entry in memory.list(user=user)) == ["a", "c", "likes tea"]

    def test_conversations_are_listed(self, memory: Any, user: str) -> None:
        """The most recently active conversation comes first."""
        for name, agent in (("Monday", "assistant"), ("Tuesday", "assistant"), ("Monday", "planner")):
            memory.conversation(name, user=user, agent=agent).add("user", "hello")
        memory.conversation("Monday", user=user).add("assistant", "hi")
        memory.conversation("Friday", user=f"{user}'s friend").add("user", "hello")
        found = memory.conversations(user=user)
        assert [(one.name, one.agent, one.messages) for one in found] == [
            ("Monday", "assistant", 2),
            ("Monday", "planner", 1),
            ("Tuesday", "assistant", 1),
        ]
        assert found[0].created < found[0].updated
        assert [one.name for one in memory.conversations(user=user, agent="planner")] == ["Monday"]
        memory.conversation("Monday", user=user, agent="planner").delete()
        assert memory.conversations(user=user, agent="planner") == []

    def test_a_conversation_keeps_its_order(self, memory: Any, user: str) -> None:
        """Conversation names may contain any characters."""
        talk = memory.conversation("Monday / 9:00 ☕?", user=user)
        assert talk.messages() == []
        first = talk.add("user", "Where is my order?")
        assert (first.role, first.text, first.number) == ("user", "Where is my order?", 0)
        added = talk.add_many([{"role": "assistant", "text": f"answer {n}"} for n in range(250)])
        assert [message.number for message in added] == list(range(1, 251))
        assert talk.messages() == [first, *added]
        assert talk.messages(last=2) == added[-2:]
        talk.delete()
        assert talk.messages() == []
        with pytest.raises(NotFound):
            talk.delete()

    def test_an_imported_message_keeps_its_original_time(self, memory: Any, user: str) -> None:
        talk = memory.conversation("old", user=user)
        (message,) = talk.add_many([{"role": "user", "text": "hi", "created": "2020-02-03T04:05:06Z"}])
        assert message.created == datetime(2020, 2, 3, 4, 5, 6, tzinfo=UTC)

    @pytest.mark.parametrize(
        ("wrong", "named"),
        [
            ({"text": ""}, "text"),
            ({"user": " "}, "user"),
            ({"agent": ""}, "agent"),
            ({"key": ""}, "key"),
            ({"metadata": {"a": float("nan")}}, "JSON"),
            ({"metadata": {"a": object()}}, "JSON"),
            ({"expected": 1}, "expected"),
            ({"text": "x" * (2 << 20)}, "larger than 1 MiB"),
        ],
    )
    def test_guarantee_10_bad_input_is_rejected_with_the_name_of_the_argument(
        self, memory: Any, user: str, wrong: dict[str, Any], named: str
    ) -> None:
        """Nothing is stored."""
        with pytest.raises(Invalid, match=named):
            memory.add(**{"text": "x", "user": user, **wrong})
        assert memory.list(user=user) == []

    def test_an_unknown_role_is_rejected_with_the_valid_roles(self, memory: Any, user: str) -> None:
        with pytest.raises(Invalid, match="assistant, system"):
            memory.conversation("x", user=user).add("robot", "hi")
