"""A reused session name continues its sequence ids, and `session_id` tells its sessions apart."""

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.cli.main import main
from mnemolog.client import Conflict, Invalid
from mnemolog.domain.values.schema import dump_given

pytestmark = pytest.mark.unit
WRITES = {
    "add": lambda session, **guard: session.add("note", **guard),
    "add_many": lambda session, **guard: session.add_many([{"type": "note"}] * 2, **guard),
    "update": lambda session, **guard: session.update(1, type="note", **guard),
    "delete_event": lambda session, **guard: session.delete_event(1, **guard),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_guarantee_4_a_write_with_session_id_reaches_only_that_session(memory, user, order, write):
    old = order.add("old")
    order.delete()
    with pytest.raises(Conflict, match="session_id"):
        write(order, session_id=old.session_id)
    assert memory.sessions(user=user) == []

    new = order.add("new")
    with pytest.raises(Conflict, match="session_id"):
        write(order, session_id=old.session_id)
    assert order.events() == [new]

    write(order, session_id=new.session_id)
    assert order.events() != [new]


def test_guarantee_1_a_reader_misses_no_event_after_its_session_has_expired(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        account = memory.session("account", user="ida")
        *_, last = account.add_many([{"type": "paid"}] * 3)
        memory.set_retention(message_days=0)
        assert main(["retention", "sweep", "--data", str(tmp_path)]) == 0
        memory.set_retention(message_days=30)
        assert account.events(after=2, session_id=last.session_id) == []

        account.add("card.stolen")
        with pytest.raises(Conflict, match="from the start"):
            account.events(after=2, session_id=last.session_id)

        assert [event.sequence for event in account.events(after=2)] == [3]

        memory.forget(user="ida")
        account.add("card.issued")
        caplog.clear()
        assert account.events(after=2) == account.events(after=2, last=1) == []
        (warning,) = caplog.messages
    assert "erased" in warning
    assert "lag" in warning


def test_reading_past_the_last_event_logs_no_warning(order, caplog):
    assert order.events(after=5) == []
    order.add_many([{"type": "placed"}, {"type": "paid"}])
    assert order.events(after=1) == order.events(after=1, type="placed") == []
    assert caplog.messages == []


def test_a_key_from_the_old_session_is_not_a_retry_in_the_new_one(user, order):
    order.add("step", idempotency_key=user)
    order.delete()
    new = order.add("opened")
    with pytest.raises(Invalid, match="another request"):
        order.add("step", idempotency_key=user, session_id=new.session_id)


def test_a_command_without_a_session_id_keeps_its_released_format():
    command = SessionEvent(user="ida", session="a", type="paid").make_command()
    assert dump_given(command) == {
        "target": {"user": "ida", "expected": None},
        "parts": ({"session": "a", "agent": "assistant", "type": "paid", "body": {}},),
    }


@pytest.mark.parametrize("expected", [None, 1])
def test_guarantee_1_a_session_from_an_older_export_does_not_reuse_sequence_ids(tmp_path, expected):
    with Memory(tmp_path, model="hashing") as memory:
        cart, other = memory.session("cart", user="ida"), memory.session("other", user="ida")
        for session in (cart, other):
            session.add("first")
        export = memory.export(user="ida")
        last_read = cart.add_many([{"type": "second"}, {"type": "third"}])[-1].sequence
        for session in (cart, other):
            session.delete()
        memory.import_person(export)

        with pytest.raises(Conflict):  # This writer has seen events that the session no longer has.
            cart.add("stale", expected=last_read + 1)
        added = cart.add_many([{"type": "new"}, {"type": "newer"}], expected=expected)
        assert [event.sequence for event in added] == [3, 4]
        assert cart.events(after=last_read) == added
        assert (cart.add("next", expected=5).sequence, other.add("second").sequence) == (5, 1)
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0
