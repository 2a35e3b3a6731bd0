"""What a memory keeps when its key is written again, and how its skipped versions reach every reader."""

import pytest

from mnemolog import Memory, MemoryEvent
from mnemolog.client import Conflict

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def user(request):
    return request.node.name


@pytest.fixture
def successor(memory, user):
    """A memory whose key had the versions 1 to 3 before."""
    for text in ("Lives in Oslo.", "Lives in Rome."):
        entry = memory.add(text, user=user, key="home")
    memory.delete(entry.id)
    return memory.add("Lives in Bergen.", user=user, key="home")


@pytest.mark.parametrize("route", ["add", "add_many", "publish"])
def test_replacing_a_memory_keeps_its_metadata_unless_new_metadata_is_given(memory, user, route):
    def replace(**fields):
        fields |= {"text": "Takes warfarin.", "user": user, "key": "pills"}
        if route == "publish":
            with memory.publisher() as publisher:
                publisher.outcome(publisher.publish(MemoryEvent(**fields)))
        else:
            memory.add(**fields) if route == "add" else memory.add_many([fields])
        return memory.list(user=user)[0].metadata

    memory.add("Takes aspirin.", user=user, key="pills", metadata={"private": True}, pinned=True)
    assert replace() == replace(metadata=None) == {"private": True}
    assert "warfarin" not in memory.context("pills", user=user, where={"private": {"$ne": True}}).text
    assert replace(metadata={"dose": 2}) == {"dose": 2}
    assert replace(metadata={}) == {}


def test_guarantee_4_every_reader_shows_the_continued_version(memory, user, successor):
    changed = memory.update(successor.id, text="Lives in Tromsø.", expected=successor.version)
    assert (successor.version, changed.version) == (4, 5)
    assert [version.version for version in memory.history(changed.id)] == [4, 5]
    readers = memory.list(user=user), memory.search("Tromsø", user=user), memory.replay(user=user).memories
    assert [entry.version for (entry,) in readers] == [5] * 3
    assert [item.version for item in memory.context("Tromsø", user=user).items] == [5]

    memory.undo(memory=changed.id, version=5, user=user).apply()
    assert (memory.get(changed.id).text, memory.get(changed.id).version) == ("Lives in Bergen.", 6)


def test_a_moved_memory_keeps_its_versions(memory, user, successor):
    copy = f"copy of {user}"
    for version in (4, 5):
        memory.import_person(memory.export(user=user), user=copy)
        assert [entry.version for entry in memory.list(user=copy)] == [version]
        memory.update(successor.id, text=f"Moved {version} times.")
    with pytest.raises(Conflict):
        memory.add("Stale.", user=copy, key="home", expected=2)


def test_a_second_import_continues_the_versions_that_a_restored_memory_has_skipped(memory, user, successor):
    copy = f"copy of {user}"
    memory.import_person(memory.export(user=user), user=copy)
    memory.retire(successor.id)
    for text in ("Lives in Paris.", "Lives in Lyon.", "Lives in Nice."):
        interim = memory.add(text, user=user, key="home")
    memory.delete(interim.id)
    restored = memory.restore(successor.id)
    assert restored.version > interim.version

    assert not memory.import_person(memory.export(user=user), user=copy).problems
    assert [entry.version for entry in memory.list(user=copy)] == [restored.version]
