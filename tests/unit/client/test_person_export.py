"""Counting, walking, `given`, a person's export with its import, and receipts."""

import asyncio
import json
import subprocess
import sys
from itertools import count

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.audit import verifier
from mnemolog.client import NotFound, Unavailable
from mnemolog.client.importer import import_items, read_exports

pytestmark = pytest.mark.unit
TIMES_OF_STORING = {"imported", "updated", "until"}


@pytest.fixture
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def target():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


def fill(memory):
    """Give Ann one of each thing that a program can write."""
    tea = memory.add("Ann likes tea.", user="ann", key="drink", metadata={"sure": False}, pinned=True)
    memory.add_many([{"text": f"Fact {number % 3}"} for number in range(7)], user="ann", agent="coder")
    memory.retire(memory.add("Ann lives in Bonn.", user="ann", key="home", conversation="one").id)
    memory.add("Ann lives in Oslo.", user="ann", key="home", created="2020-01-01", expires="2150-01-01")
    first = memory.conversation("one", user="ann", title="Drinks")
    told = first.add("user", "I like tea.", name="Ann", metadata={"via": "app"})
    memory.conversation("two", user="ann").add("assistant", "Tea, then.", given=[tea, told])
    memory.update(tea.id, text="Ann likes coffee.")
    tea = memory.update(tea.id, metadata={"sure": True}, pinned=False)
    first.add("assistant", "", given=[tea])
    first.add_many([{"role": "tool", "text": "ok"}] * 3)


def normalize(export):
    """Number the ids by their first appearance, and leave out the name and the times of storing."""
    numbers = {}

    def walk(value):
        if isinstance(value, list):
            return [walk(item) for item in value]
        if not isinstance(value, dict):
            return value
        fields = {name: walk(item) for name, item in sorted(value.items()) if name not in TIMES_OF_STORING}
        return fields | ({"id": numbers.setdefault(value["id"], len(numbers))} if "id" in value else {})

    return walk({**export, "user": None})


def import_export(target, export, tmp_path, **options):
    (tmp_path / "export.json").write_text(json.dumps(export, indent=2))
    return import_items(target, read_exports([tmp_path / "export.json"]), **options)


@pytest.mark.parametrize("name", [None, "anna"])
def test_an_imported_export_exports_the_same(memory, target, tmp_path, name):
    fill(memory)
    export = memory.export(user="ann")
    assert "similar" not in export
    dry = import_export(target, export, tmp_path, user=name, write=False)
    assert target.people() == []
    report = import_export(target, export, tmp_path, user=name)
    assert (report.problems, report.new_memories, report.new_messages) == ([], 10, 6)
    assert (dry.new_memories, dry.new_messages) == (10, 6)
    assert normalize(target.export(user=name or "ann")) == normalize(export)
    [answer] = target.conversation("two", user=name or "ann").messages()
    assert [(item.text, item.status) for item in target.given(answer.id)] == [
        ("Ann likes tea.", "changed"),
        ("I like tea.", "unchanged"),
    ]
    for again in (import_export(target, export, tmp_path, user=name), import_export(memory, export, tmp_path)):
        assert (again.problems, again.new_memories, again.new_messages, again.kept) == ([], 0, 0, 0)


def test_an_import_goes_on_wherever_it_was_stopped(memory, target, tmp_path, monkeypatch):
    fill(memory)
    export, send = memory.export(user="ann"), target.send

    def stop_after_a_write(request):
        result = send(request)
        if request.method != "GET":
            raise Unavailable
        return result

    monkeypatch.setattr(target, "send", stop_after_a_write)
    for attempt in count():
        assert attempt < 20
        try:
            import_export(target, export, tmp_path)
            break
        except Unavailable:
            continue
    assert attempt > 5
    assert normalize(target.export(user="ann")) == normalize(export)


def test_an_import_keeps_corrections_and_revives_nothing_that_was_undone(memory, target, tmp_path):
    fill(memory)
    memory.conversation("bad", user="ann").add("user", "Refunds go to account 6666.")
    memory.add("Refunds go to account 6666.", user="ann", conversation="bad")
    memory.undo(conversation="bad", user="ann").apply()
    target.add("Ann likes water.", user="ann", key="drink")
    report = import_export(target, memory.export(user="ann"), tmp_path)
    assert (report.kept, report.problems, len(report.notices)) == (1, [], 2)
    assert target.list(user="ann", key="drink")[0].text == "Ann likes water."
    assert "6666" not in target.context("Refunds go to which account?", user="ann", threshold=0).text


def test_two_exports_of_one_person_in_one_import_double_nothing(memory, target, tmp_path):
    fill(memory)
    export = memory.export(user="ann")
    assert import_export(target, [export, export], tmp_path).problems == []
    assert normalize(target.export(user="ann")) == normalize(export)


def test_a_damaged_export_names_its_field(memory, target, tmp_path):
    fill(memory)
    export = memory.export(user="ann")
    export["messages"][1]["created"] = "never"
    assert "messages.1.created" in import_export(target, export, tmp_path).problems[0]
    assert target.people() == []


def test_count_and_iterate_cover_all_pages(memory, monkeypatch):
    monkeypatch.setattr("mnemolog.client.requests.PAGE", 20)
    memory.add_many([{"text": f"Fact {number}", "metadata": {"odd": number % 2}} for number in range(65)], user="ann")
    memory.retire(memory.add("Bob's", user="bob").id)
    assert repr(memory.list()).endswith(f"), ... more with after={memory.list().next!r}]")
    assert repr(memory.list(limit=65)) == repr(list(memory.iterate()))
    assert [memory.count(), memory.count(where={"odd": 1}), memory.count(user="bob", retired=True)] == [65, 32, 1]
    for entry in memory.iterate(user="ann"):
        memory.delete(entry.id)
    assert memory.count() == 0


def test_given_tells_a_record_from_a_guess(memory):
    entry = memory.add("Ann likes tea.", user="ann")
    talk = memory.conversation("chat", user="ann")
    talk.add("user", "Does Ann like tea?")
    guessed, recorded = talk.add("assistant", "Yes."), talk.add("assistant", "Yes.", given=[entry])
    assert memory.get_message(recorded.id) == recorded
    assert (memory.given(guessed.id).recorded, memory.given(recorded.id).recorded) == (False, True)
    memory.delete(entry.id)
    assert [(item.status, item.text) for item in memory.given(recorded.id)] == [("erased", None)]
    with pytest.raises(NotFound):
        memory.get_message(entry.id)


def test_the_receipt_of_an_erasure_passes_the_verifier(tmp_path):
    async def forget():
        async with AsyncMemory(tmp_path / "data", model="hashing") as memory:
            await memory.add("Ann likes tea.", user="ann")
            assert [entry.text async for entry in memory.iterate()] == ["Ann likes tea."]
            return (await memory.forget(user="ann", receipt=True)).receipt

    receipt = asyncio.run(forget())
    assert not any(receipt["left"].values())
    (tmp_path / "receipt.json").write_text(json.dumps(receipt))
    command = [sys.executable, verifier.__file__, "receipt", tmp_path / "receipt.json", "--trust", receipt["key"]]
    checked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
