"""A write returns what it wrote, whatever another writer does before the views are read."""

import pytest

pytestmark = pytest.mark.unit
STATUS = {"user": "ann", "key": "status"}


@pytest.fixture
def meanwhile(parts, context, monkeypatch):
    """Return a function that schedules a call to run right after the next command is decided."""

    def schedule(operation, **arguments):
        bus = parts.services.ports.bus
        propose = bus._propose

        async def propose_and_interfere(envelopes):
            monkeypatch.setattr(bus, "_propose", propose)
            outcomes = await propose(envelopes)
            await parts.services.call(context(), operation, arguments)
            return outcomes

        monkeypatch.setattr(bus, "_propose", propose_and_interfere)

    return schedule


def test_concurrent_writers_to_one_key_each_receive_their_own_version(call, meanwhile):
    for version in (1, 3):
        meanwhile("memories.add", text="theirs", metadata={"by": "them"}, pinned=True, **STATUS)
        entry = call("memories.add", text="mine", metadata={"by": "me"}, pinned=False, **STATUS)
        assert (entry["text"], entry["metadata"], entry["pinned"]) == ("mine", {"by": "me"}, False)
        assert entry["version"] == version
    meanwhile("memories.retire", id=entry["id"])
    updated = call("memories.update", id=entry["id"], metadata={})
    assert (updated["text"], updated["version"], updated["retired"]) == ("theirs", 5, None)
    assert updated["created"] == entry["created"]


def test_a_write_returns_the_same_memory_as_a_later_read(call):
    rare = {"created": "2020-01-01T00:00:00Z", "expires": "2100-01-01T00:00:00Z", "conversation": "chat"}
    entry = call("memories.add", text="mine", metadata={"a": 1.0}, pinned=True, **rare, **STATUS)
    assert entry == call("memories.get", id=entry["id"])


def test_a_write_returns_its_result_even_if_it_was_erased_immediately(call, meanwhile):
    meanwhile("people.erase", user="ann")
    batch = call("memories.add_many", memories=[{"text": text, "user": "ann"} for text in "ab"])
    assert [entry["text"] for entry in batch["items"]] == ["a", "b"]
    meanwhile("conversations.delete", name="chat", user="bob")
    added = call("conversations.append", name="chat", user="bob", messages=[{"role": "user", "text": "Hi"}] * 2)
    assert [(message["text"], message["number"]) for message in added["items"]] == [("Hi", 0), ("Hi", 1)]
