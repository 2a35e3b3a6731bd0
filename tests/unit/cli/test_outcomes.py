"""`mnemolog outcomes tail` traces each outcome to its event, and keeps and shows nothing about an erased user."""

import asyncio
import json
import sqlite3
import tarfile
from contextlib import closing
from datetime import UTC, datetime
from unittest.mock import AsyncMock, Mock

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.cli.outcomes import _TracedOutcome
from mnemolog.client import NotFound
from mnemolog.client.transport import name_program
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.process.clock import now
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support.files import find_files

pytestmark = pytest.mark.unit


def publish(memory, key, user="ann", expected=0):
    with memory.publisher() as publisher:
        event = SessionEvent(user=user, session="order", type="paid", expected=expected)
        publisher.outcome(publisher.publish(event, key=key))


def publish_file(run, path, actor, *keys, user="ann"):
    """Publish one event for each key. All but the first are rejected."""
    data = {"user": user, "session": actor, "type": "paid", "expected": 0}
    path.write_text("".join(json.dumps({"type": "events.add.v1", "key": key, "data": data}) + "\n" for key in keys))
    run("publish", str(path), "--tenant", "local", "--actor", actor)


def tail(run, *options):
    return [json.loads(line) for line in run("outcomes", "tail", "--json", "--limit", "100", *options).out.splitlines()]


def list_rejected(run, *options):
    return [(one["sender"], one["id"]) for one in tail(run, *options) if one.get("reason") == "version-mismatch"]


@pytest.fixture
def memory(data):
    with Memory(data, model="hashing") as memory:
        yield memory


def test_a_rejection_shows_its_time_sender_and_id(run, memory):
    start = datetime.now(UTC)
    publish(memory, "billing-4710")
    publish(memory, "billing-4711")
    accepted, rejected = tail(run)
    assert start <= datetime.fromisoformat(accepted["time"]) < datetime.fromisoformat(rejected["time"])
    origin = [rejected[name] for name in ("sender", "tenant", "type", "id")]
    assert origin == [name_program(), "local", "session.add-event.v1", "billing-4711"]

    line = run("outcomes", "tail", "--limit", "1").out
    assert line.startswith(rejected["time"])
    assert line.endswith(f'source="{name_program()}" tenant="local" type="session.add-event.v1" id="billing-4711"\n')


def test_filters_search_all_outcomes_and_not_only_the_newest(run, data, tmp_path):
    Memory(data, model="hashing").close()
    publish_file(run, tmp_path / "in.jsonl", "agent/billing", "a", "b", "c")
    publish_file(run, tmp_path / "in.jsonl", "agent/shop", "b", *map(str, range(30)))

    assert list_rejected(run, "--source", "agent/billing", "--limit", "1") == [("agent/billing", "c")]
    found = [(one["sender"], one["status"]) for one in tail(run, "--id", "b", "--limit", "2")]
    assert found == [("agent/billing", "rejected"), ("agent/shop", "accepted")]
    assert len(tail(run, "--id", "b", "--source", "agent/shop")) == 1
    assert tail(run, "--tenant", "other") == tail(run, "--source", "agent") == tail(run, "--id", "") == []


def test_control_characters_in_an_id_are_escaped(run, memory):
    key = 'x" source="\x1b[2J\x9b\nforged'
    publish(memory, key, expected=7)
    for options in ((), ("--json",)):
        line = run("outcomes", "tail", *options).out.removesuffix("\n")
        assert line.isprintable()
        assert json.dumps(key) in line


def test_an_accepted_events_id_is_never_stored(data):
    with Memory(data, model="hashing") as memory:
        publish(memory, "Quince-1")
        assert not find_files(data, b"Quince")


def test_forgetting_a_user_removes_their_ids_and_withholds_their_senders(run, data, tmp_path):
    Memory(data, model="hashing").close()
    lines = tmp_path / "in.jsonl"
    publish_file(run, lines, "phone/4711", "Quince-1", "Quince-2", user="ann")
    publish_file(run, lines, "agent/shop", "kept-1", "kept-2", "Quince-for-ann", "annual", user="bob")
    assert len(list_rejected(run)) == 4

    with Memory(data, model="hashing") as memory:
        memory.forget(user="ann")
    assert list_rejected(run) == [(None, None), ("agent/shop", "kept-2"), (None, None), ("agent/shop", "annual")]
    assert "phone" not in run("outcomes", "tail", "--limit", "100").out
    assert not find_files(data, b"Quince")
    for option in (["--id", "Quince-1"], ["--id", "Quince-2"], ["--source", "phone/4711"]):
        said = run("outcomes", "tail", *option)
        assert (said.out, "a user was erased" in said.err) == ("", True)

    publish_file(run, lines, "agent/new", "again-1", "again-2", user="ann")
    assert list_rejected(run)[-1] == ("agent/new", "again-2")
    assert run("audit", "verify", "--jobs", "1").code == 0


def test_a_user_whose_only_event_was_rejected_can_be_forgotten(data):
    with Memory(data, model="hashing") as memory:
        publish(memory, "Quince", expected=7)
        assert memory.forget(user="ann").done
        with pytest.raises(NotFound):
            memory.forget(user="ann")
    assert not find_files(data, b"Quince")


def test_erasing_a_tenant_removes_only_its_ids(run, data):
    for tenant in ("acme", "bolt"):
        with Memory(data, model="hashing", tenant=tenant) as memory:
            publish(memory, "first")
            publish(memory, f"Quince of {tenant}")
    assert run("erase", "tenant", "acme").code == 0
    assert [event_id for _, event_id in list_rejected(run)] == [None, "Quince of bolt"]
    assert not find_files(data, b"Quince of acme")


def test_a_backup_has_no_ids(run, memory, tmp_path):
    publish(memory, "Quince", expected=7)
    run("backup", str(tmp_path / "backup.tar"))
    with tarfile.open(tmp_path / "backup.tar") as backup:
        assert not [member for member in backup if b"Quince" in backup.extractfile(member).read()]
    assert list_rejected(run) == [(name_program(), "Quince")]


def test_ids_expire_with_their_outcomes(data):
    with Memory(data, model="hashing") as memory:
        publish(memory, "Quince", expected=7)
    log = FolderFiles(data).log()
    assert log.read_event_ids([0]) == {0: "Quince"}
    asyncio.run(log.expire(commands_before=0, outcomes_before=now() + 1))
    asyncio.run(log.scrub())
    log.disconnect()
    assert not find_files(data, b"Quince")


def test_without_its_command_an_outcome_has_the_time_of_its_facts_if_there_are_any(run, memory, monkeypatch):
    added = memory.add("Likes tea.", user="ann")
    publish(memory, "late", expected=7)

    monkeypatch.setattr(SqliteLog, "commands", AsyncMock(return_value=[]))
    accepted, rejected = tail(run)
    assert datetime.fromisoformat(accepted["time"]) == added.created
    assert rejected["time"] is None

    without_facts = Mock(outcome=Mock(result=Accepted((), repeated=True)))
    assert _TracedOutcome(without_facts, trace=None).time is None


def test_forgetting_a_user_removes_the_ids_of_rejected_commands_that_name_no_user(data):
    """A command that names its target by id might be about anybody."""
    with Memory(data, model="hashing") as memory:
        memory.add("Likes tea.", user="ann")
        publish(memory, "Quince", user="bob", expected=7)
        publish(memory, "Medlar", user="cem", expected=7)
    with closing(sqlite3.connect(data / "mnemolog.db")) as database, database:
        database.execute("UPDATE rejected_events SET user_sha256 = NULL WHERE id = 'Quince'")

    with Memory(data, model="hashing") as memory:
        memory.forget(user="ann")
    assert not find_files(data, b"Quince")
    assert find_files(data, b"Medlar")
