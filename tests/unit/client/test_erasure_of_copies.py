"""An erasure also removes copies of a text from the usage log, and reports data that may belong to the person."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import SpokenIn
from mnemolog.client.requests import make_request
from mnemolog.domain.values.ids import slot_of
from tests.support.files import find_files

pytestmark = pytest.mark.unit
QUESTION = "I was diagnosed with lupus."


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    return tmp_path / "memory"


def open_with_people(folder: Path) -> Memory:
    """Store a memory each for Ann and Bob, because a read that finds nothing is logged without its user and query."""
    memory = Memory(folder)
    for user in ("ann", "bob"):
        memory.add("Speaks English.", user=user, pinned=True)
    return memory


def read_searches(folder: Path) -> dict[str, tuple[int, list[str]]]:
    """Return each user's number of recorded searches and their texts, read directly from the file."""
    searches: dict[str, tuple[int, list[str]]] = {}
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        for user, value in database.execute("SELECT invoker, value FROM usage ORDER BY first"):
            record = json.loads(value)
            if record["action"] == "search":
                calls, texts = searches.get(user, (0, []))
                searches[user] = calls + record["calls"], texts + record.get("queries", [])
    return searches


@pytest.mark.parametrize("reopen", [False, True], ids=["not yet written", "written"])
@pytest.mark.parametrize("what", ["message", "conversation", "memory"])
def test_guarantee_7_logged_queries_are_erased_with_the_data_they_may_quote(
    folder: Path, what: str, *, reopen: bool
) -> None:
    """Search counts, other users' queries and later queries are kept."""
    memory = open_with_people(folder)
    memory.context(QUESTION, user="ann")
    memory.search("tea", user="bob", threshold=0)
    if what == "memory":
        stored = memory.add(QUESTION, user="ann").id
    else:
        stored = memory.conversation("monday", user="ann").add("user", QUESTION).id
    if reopen:
        memory.close()
        assert read_searches(folder)["ann"] == (1, [QUESTION])
        memory = Memory(folder)
    with memory:
        talk = memory.conversation("monday", user="ann")
        {"memory": memory.delete, "message": talk.delete_message, "conversation": lambda _: talk.delete()}[what](stored)
        memory.search("later", user="ann", threshold=0)
    assert not find_files(folder, b"lupus")
    assert read_searches(folder) == {"ann": (2, ["later"]), "bob": (1, ["tea"])}


def test_guarantee_7_an_erased_question_leaves_no_copy_in_other_agents_usage_records(folder: Path) -> None:
    with open_with_people(folder) as memory:
        memory.add("Writes Python.", user="ann", agent="coder", pinned=True)
        talk = memory.conversation("monday", user="ann")
        talk.delete_message(talk.begin_turn(QUESTION, also=["coder"]).question.id)
    assert not find_files(folder, b"lupus")
    assert read_searches(folder) == {"ann": (2, [])}


def test_a_legal_hold_protects_logged_queries_from_another_users_deletion(folder: Path) -> None:
    slot = slot_of("local", "assistant", "ann")
    neighbour = next(user for user in map(str, count()) if slot_of("local", "assistant", user) == slot)
    with open_with_people(folder) as memory:
        memory.add("Signed the contract.", user=neighbour)
        memory.search("contract", user=neighbour, threshold=0)
        memory.search("tea", user="ann", threshold=0)
        entry = memory.add("Likes tea.", user="ann")
    assert main(["people", "hold", neighbour, "--data", str(folder)]) == 0
    with Memory(folder) as memory:
        memory.search("signed", user=neighbour, threshold=0)
        memory.delete(entry.id)
    assert read_searches(folder) == {"ann": (1, []), neighbour: (2, ["contract", "signed"])}


def test_a_receipt_reports_leftover_queries_and_an_upgrade_erases_them(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with open_with_people(folder) as memory:
        memory.context(QUESTION, user="ann")
        entry = memory.add(QUESTION, user="ann")
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        rows = database.execute("SELECT * FROM usage").fetchall()
    with Memory(folder) as memory:
        memory.delete(entry.id)
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database, database:  # simulate release 0.1
        database.executemany("INSERT OR REPLACE INTO usage VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)
    options = ["--key", str(folder.parent / "key"), "--data", str(folder)]
    assert main(["audit", "sign", "--heads", str(folder.parent / "heads"), *options]) == 0
    capsys.readouterr()
    assert main(["audit", "prove-erasure", entry.id, *options]) == 1
    assert json.loads(capsys.readouterr().out)["left"]["queries"] == 1
    offsets = folder / "usage-erasures"
    offsets.write_text(json.dumps(json.loads(offsets.read_text())["offsets"]))
    Memory(folder).close()
    assert main(["audit", "prove-erasure", entry.id, *options]) == 0
    assert not find_files(folder, b"lupus")


def test_viewing_an_answers_sources_does_not_log_its_question(folder: Path) -> None:
    with Memory(folder) as memory:
        talk = memory.conversation("monday", user="ann")
        talk.add("user", QUESTION)
        record = memory.send(make_request("answers.given", dict, id=talk.add("assistant", "I am sorry.").id))
    assert record["query"] == QUESTION
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        records = [json.loads(value) for (value,) in database.execute("SELECT value FROM usage")]
    assert any(record["action"] == "audit" for record in records)
    assert not any("queries" in record for record in records)


def test_answer_sources_beyond_the_size_limit_are_truncated_but_still_listed(folder: Path) -> None:
    with Memory(folder) as memory:
        talk = memory.conversation("monday", user="ann")
        given = [talk.add("tool", f"{nth:02}" + "x" * 999_998) for nth in range(10)] + [talk.add("tool", "short")]
        items = [{"id": message.id, "version": 1} for message in given]
        answer = talk.add_many([{"role": "assistant", "text": "Done.", "given": items}])[0]
        record = memory.send(make_request("answers.given", dict, id=answer.id))
    assert [item["id"] for item in record["items"]] == [message.id for message in given]
    assert [(len(item["text"]), item["truncated"]) for item in record["items"]] == [
        *[(1_000_000, False)] * 8,
        *[(500, True)] * 2,
        (5, False),
    ]


def test_forget_lists_other_conversations_in_which_the_person_spoke(
    folder: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The person need not have any other data. Their own conversations and deleted ones are not listed."""
    with Memory(folder) as memory:
        memory.conversation("own", user="eve").add("user", "Hello.", name="Eve")
        family = memory.conversation("family", user="dan")
        family.add_many(
            [{"role": "user", "text": "I have diabetes.", "name": name} for name in ("eve", "EVE", "evelyn")]
        )
        memory.conversation("work", user="fay").add("user", "Hello.", name="eve")
        memory.forget(user="fay")
        for _ in range(2):
            result = memory.forget(user="eve")
            assert (result.done, result.left) == (True, {"conversations": 1})
            assert result.spoke_in == (SpokenIn("dan", "assistant", "family", 2),)
        assert "spoke_in" in caplog.text
        assert len(family.messages()) == 3
        family.delete()
    assert not find_files(folder, b"evelyn")
