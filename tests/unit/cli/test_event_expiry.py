"""How bulk expiry of events affects consumers, replays, receipts, holds and restores."""

import json
from types import SimpleNamespace

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.audit import verifier
from mnemolog.client import Conflict
from mnemolog.consumers import Erasure, decode_record
from tests.support.clocks import pass_days
from tests.support.command_line import facts
from tests.support.files import find_files

pytestmark = pytest.mark.unit
SIZES = {"long": 130, "short": 3, "held": 2}
"""The number of due events, by user."""


def measure_log(data):
    return sum(len(record.value) + len(str(record.headers)) for record in facts(data) if record.value)


def find_facts(data, text):
    return [record for record in facts(data) if record.value and text in record.value]


@pytest.fixture
def swept(run, data, tmp_path, monkeypatch):
    """Back up a folder and sweep it. Only the user `long` also has an event that is not due."""
    with Memory(data, model="hashing") as memory:
        sessions = {user: memory.session("Quince", user=user) for user in SIZES}
        events = {user: sessions[user].add_many([{"type": "tick"}] * size) for user, size in SIZES.items()}
        pass_days(monkeypatch, 20)
        sessions["long"].update(50, body={"note": "An update does not extend the retention."})
        as_of = sessions["long"].add("young").updated
    run("people", "hold", "held")
    run("backup", str(tmp_path / "before.tar"))
    size = measure_log(data)

    pass_days(monkeypatch, 15)
    with Memory(data, model="hashing") as memory:
        memory.set_retention(message_days=30)
        preview, report = (json.loads(run("retention", "sweep", "--json", *dry).out) for dry in (["--dry-run"], []))
        memory.set_retention(message_days=None)  # Otherwise a later sweep could hide a faulty restore.

    ids = {user: [f"{event.session_id}/{event.sequence}" for event in events[user]] for user in SIZES}
    session_ids = {user: events[user][0].session_id for user in SIZES}
    return SimpleNamespace(ids=ids, sessions=session_ids, as_of=as_of, size=size, reports=[preview, report])


def test_expiry_shrinks_the_log_and_reports_every_expired_event(run, data, tmp_path, swept):
    assert measure_log(data) < swept.size / 2
    for report in swept.reports:
        assert sum(row["count"] for row in report["records"]) == 133
        assert sum(row["count"] for row in report["refused"]) == 2

    records = [decode_record(record.key, record.value, record.headers) for record in facts(data)]
    erasures = [record for record in records if isinstance(record, Erasure) and "/session/" in record.stream]
    erased_ids = [identifier for erasure in erasures for identifier in erasure.ids]
    assert sorted(erased_ids) == sorted([*swept.ids["long"], *swept.ids["short"], swept.sessions["short"]])
    assert "expired: event/0, event/1, event/2" in run("audit", "show", swept.sessions["short"]).out

    with Memory(data, model="hashing") as memory:
        assert sorted(person.user for person in memory.people()) == ["held", "long"]
        past = memory.replay(user="long", as_of=swept.as_of)
        receipt = memory.receipt(swept.sessions["short"])
        assert memory.session("Quince", user="short").add("tick", expected=0).sequence == 3
    assert [event.type for event in past.events] == ["young"]
    assert sorted(item.id for item in past.erased) == sorted(swept.ids["long"])
    assert "4 facts" in verifier.check_receipt(receipt, receipt["key"], [])

    key = ["--key", str(tmp_path / "audit.key")]
    run("audit", "sign", *key, "--heads", str(tmp_path / "heads"))
    assert run("audit", "prove-erasure", swept.sessions["long"], "--event", "7", *key).code == 0
    assert run("audit", "verify", "--jobs", "1").code == 0


@pytest.mark.usefixtures("swept")
@pytest.mark.parametrize("backup", ["before.tar", "after.tar"])
def test_a_restore_does_not_bring_back_expired_events(run, tmp_path, backup):
    run("backup", str(tmp_path / "after.tar"))
    erasures, restored = tmp_path / "erasures.jsonl", tmp_path / "restored"
    run("erasures", "list", str(erasures))
    assert '"event/7"' in erasures.read_text()
    assert run("restore", str(tmp_path / backup), "--erasures", str(erasures), where=restored).code == 0

    with Memory(restored, model="hashing") as memory:
        kept = {user: [event.sequence for event in memory.session("Quince", user=user).events()] for user in SIZES}
        next_sequences = {user: memory.session("Quince", user=user).add("tick").sequence for user in SIZES}
    assert kept == {"long": [130], "short": [], "held": [0, 1]}
    assert next_sequences == {"long": 131, "short": 3, "held": 2}
    assert run("audit", "verify", "--jobs", "1", where=restored).code == 0


def test_an_expired_session_leaves_no_name_and_can_be_reopened_or_imported(run, data):
    with Memory(data, model="hashing") as memory:
        reopened, imported, held = (memory.session("Quince", user=user) for user in ("Zebulon", "ida", "held"))
        for session in (reopened, imported, held):
            session.add_many([{"type": "tick"}] * 3)
        memory.add("A hold needs some data.", user="held")
        export = memory.export(user="ida")
        memory.set_retention(message_days=0)
        run("retention", "sweep")
        memory.set_retention(message_days=None)
        assert memory.sessions(user="ida") == []
        assert not find_facts(data, b"Quince")

        first = reopened.add("tick", expected=0, idempotency_key="k")
        assert reopened.add("tick", expected=0, idempotency_key="k") == first
        with pytest.raises(Conflict):
            reopened.add("tick", expected=0)
        memory.forget(user="Zebulon", receipt=True)
        assert not find_facts(data, b"Zebulon")
        assert reopened.add("tick").sequence == 0

        memory.import_person(export)
        assert [event.sequence for event in imported.events()] == [0, 1, 2]
        imported.delete()
        assert imported.add("tick").sequence == 3

        run("people", "hold", "held")
        held.add("tick")
        with pytest.raises(Conflict, match="hold"):
            held.delete()
    assert run("audit", "verify", "--jobs", "1").code == 0


def test_retrying_an_erased_users_first_event_writes_nothing_to_disk(run, data):
    event = SessionEvent(user="ida", session="order", type="sent", body={"to": "Quince Lane"}, expected=0)
    with Memory(data, model="hashing") as memory, memory.publisher() as publisher:

        def publish():
            return publisher.outcome(publisher.publish(event, key="sent")).result

        assert not publish().repeated
        assert publish().repeated
        memory.forget(user="ida")
        assert publish().repeated
        assert memory.events(user="ida") == []
    assert not find_files(data, b"Quince")
    assert run("audit", "verify", "--jobs", "1").code == 0
