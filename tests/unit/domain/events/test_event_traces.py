"""Tracing a record to its sender, and withholding the sender once the record's user has been erased."""

import json
from dataclasses import replace

import pytest

from mnemolog.cli.traces import TraceFilter, describe_trace
from mnemolog.domain.aggregates.person import ClosePerson, ErasePerson, PersonNote, Things
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.events.inbox_positions import POSITION_HEADER, InboxPosition
from mnemolog.domain.events.tracing import (
    PersonErasure,
    PlanErasure,
    Sender,
    Trace,
    find_user,
    read_erasure,
    read_plan,
    trace_command,
    withhold_erased,
)
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.records import CommandRecord
from tests.support import sample_commands as commands

ID = "019a9c3e-5f10-7a41-8b2c-0d4e6f708192"
SENDER = Sender("agent/shop", "acme", "memory.add-memory.v1", "order-7")
TRACE = Trace(50, SENDER, frozenset({"ann"}))
ERASURE = PersonErasure("acme", 50, "ann")
WHOLE_TENANT = {"edge": [1], "tenant": True}


def make_record(command, **fields):
    return replace(encode_command(Envelope("c-1", "acme", "agent/shop", 0, bytes(32), command, **fields)), time=50)


def make_erasure(**part):
    return ErasePerson.model_validate({"target": {"user": "ann"}, "parts": [part]})


# ---- reading a record ------------------------------------------------------------------------------------------------


def test_a_command_names_its_sender_and_all_of_its_ids():
    record = make_record(commands.add_memory(), event_id="order-7", former_id="c-0")
    assert trace_command(record) == TRACE._replace(command_ids=frozenset({"c-1", "c-0"}))
    assert trace_command(make_record(commands.add_memory())).command_ids == {"c-1"}


@pytest.mark.parametrize(("arrival", "time"), [(20, 20), (0, 50)])
def test_a_forwarded_event_is_as_old_as_its_arrival_in_the_inbox(arrival, time):
    record = make_record(commands.add_memory())
    position = InboxPosition("0123abcd", 0, 3, arrival)
    assert trace_command(replace(record, headers={**record.headers, POSITION_HEADER: str(position)})).time == time


@pytest.mark.parametrize("missing", ["actor", "tenant"])
def test_a_command_with_only_one_of_its_headers_is_still_traced(missing):
    record = make_record(commands.add_memory())
    headers = {name: value for name, value in record.headers.items() if name != missing}
    assert trace_command(replace(record, headers=headers)).command_ids == {"c-1"}


def test_an_event_that_was_meant_for_the_inbox_is_traced_as_an_event():
    event = {"specversion": "1.0", **SENDER._asdict(), "id": 7, "data": {"user": "ann", "target": "a shelf"}}
    record = CommandRecord("", {}, json.dumps(event).encode(), time=50)
    assert trace_command(record) == TRACE._replace(sender=SENDER._replace(id=None))


@pytest.mark.parametrize("field", ["user", "invoker", "memory", "message", "session", "space", "id"])
@pytest.mark.parametrize("owner", ["ann", 7])
def test_each_owner_in_a_target_is_found(field, owner):
    value = json.dumps({"target": {field: owner, "agent": "bot"}}).encode()
    assert trace_command(replace(make_record(commands.add_memory()), value=value)).owners == {str(owner)}


@pytest.mark.parametrize(("value", "text"), [(b"ann {", "ann {"), (b'["ann"]', '["ann"]'), (None, None)])
def test_a_record_without_an_owner_keeps_its_text(value, text):
    trace = trace_command(replace(make_record(commands.add_memory()), value=value))
    assert (trace.owners, trace.text) == (frozenset(), text)


@pytest.mark.parametrize(
    ("command", "user"),
    [
        (commands.add_memory(), "ann"),
        (commands.add_event(user="bob"), "bob"),
        (commands.delete_memory(ID), None),
        (commands.delete_space(ID), None),
        (commands.set_retention(message_days=1), None),
    ],
)
def test_only_a_command_that_addresses_no_id_has_a_user(command, user):
    assert find_user(make_record(command)) == user


@pytest.mark.parametrize(
    ("command", "erasure"),
    [
        (make_erasure(things=[f"acme/memory/{ID}"]), ERASURE._replace(things=frozenset({ID}))),
        (make_erasure(extent={"edge": [1]}), ERASURE),
        (make_erasure(extent=WHOLE_TENANT), ERASURE._replace(user=None)),
        (make_erasure(extent=WHOLE_TENANT, backlog={"ends": [1]}), ERASURE._replace(user=None)),
        (make_erasure(extent=WHOLE_TENANT, backlog={"ends": [1], "user": "bob"}), None),
        (commands.add_memory(), None),
    ],
)
def test_an_erasure_is_read_from_its_command(command, erasure):
    record = make_record(command)
    assert read_erasure(record) == erasure
    cleared = PersonErasure("acme", 50, is_cleared=True) if isinstance(command, ErasePerson) else None
    assert read_erasure(replace(record, value=None)) == cleared


@pytest.mark.parametrize(
    ("extras", "plan"),
    [({"plan_user": "ann"}, PlanErasure("acme", 50, "ann")), ({"plan_user": 7}, None), ({}, None), (None, None)],
)
def test_a_plan_is_read_only_from_a_probe_that_names_a_user(extras, plan):
    probe = make_record(ClosePerson(target=PersonNote(id=ID), parts=(Things(),)), extras=extras)
    assert read_plan(probe) == plan
    assert read_plan(replace(probe, value=None)) is None
    assert read_plan(make_record(commands.add_memory(), extras=extras)) is None


# ---- withholding -----------------------------------------------------------------------------------------------------


def make_trace(*owners, text="", time=50, **sender):
    return Trace(time, SENDER._replace(**sender), frozenset(owners), text)


@pytest.mark.parametrize(
    ("trace", "changes", "is_withheld"),
    [
        (make_trace("ann"), {}, True),
        (make_trace("ann", time=51), {}, False),
        (make_trace("ann", tenant=None), {}, True),
        (make_trace("ann", tenant="bolt"), {}, False),
        (make_trace("bob"), {}, False),
        (make_trace("bob"), {"user": None}, True),
        (make_trace("bob", time=51), {"user": None}, False),
        (make_trace(ID), {"things": frozenset({ID})}, True),
        (make_trace(text="{user: ann"), {}, True),
        (make_trace(text="{user: joanna"), {}, False),
        (make_trace(text='{"user": "zo\\u00eb'), {"user": "zoë"}, True),
        (make_trace(text="{user: zoë"), {"user": "zoë"}, True),
        (make_trace(text=None), {}, True),
        # The sender names the user, although the record is about somebody else.
        (make_trace("bob", source="user/ann"), {}, True),
        (make_trace("bob", id="ann-7", tenant=None), {}, True),
        (make_trace("bob", id="ann-7", tenant="bolt"), {}, False),
        (make_trace("bob", id="ann-7", time=51), {}, False),
        # A data folder has cleared the erasure, and with it the user's commands.
        (make_trace(text=None, id=None), {"user": None, "is_cleared": True}, True),
        (make_trace(text=None), {"user": None, "is_cleared": True}, False),
        (make_trace("bob", id=None), {"user": None, "is_cleared": True}, False),
    ],
)
def test_a_sender_is_withheld_only_if_it_may_be_about_the_erased_user(trace, changes, is_withheld):
    withheld = trace._replace(sender=trace.sender._replace(source=None, id=None), is_withheld=True)
    assert withhold_erased(trace, [ERASURE._replace(**changes)]) == (withheld if is_withheld else trace)


@pytest.mark.parametrize(
    ("trace", "is_covered"),
    [
        (make_trace("ann"), True),
        (make_trace("ann", time=51), False),
        (make_trace("ann", tenant="bolt"), False),
        (make_trace("bob"), False),
    ],
)
def test_a_plan_covers_only_the_earlier_records_of_its_user_and_tenant(trace, is_covered):
    assert PlanErasure("acme", 50, "ann").may_cover(trace) == is_covered


# ---- filtering and printing ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("wanted", "is_shown"),
    [
        ({}, True),
        ({"tenant": "acme", "source": "agent/shop", "event_id": "order-7"}, True),
        ({"tenant": "acme"}, True),
        ({"event_id": "c-1"}, True),
        ({"event_id": "key"}, True),
        ({"tenant": "bolt"}, False),
        ({"source": "agent/bar"}, False),
        ({"event_id": "order-8"}, False),
    ],
)
def test_each_filter_selects_on_its_own(wanted, is_shown):
    trace = TRACE._replace(command_ids=frozenset({"c-1", command_id("acme", "agent/shop", "key")}))
    assert TraceFilter(**wanted).admits(trace) == is_shown


def test_a_filter_reports_only_the_records_that_it_could_not_check(capsys):
    withheld = withhold_erased(TRACE, [ERASURE])
    unfiltered, by_tenant, by_id = TraceFilter(), TraceFilter(tenant="acme"), TraceFilter(event_id="order-8")
    assert [unfiltered.admits(None), by_tenant.admits(withheld)] == [True, True]
    assert not any(map(by_id.admits, [TRACE, withheld, None]))

    for trace_filter in (unfiltered, by_tenant, by_id, by_id):
        trace_filter.report_untraced()
    (line,) = capsys.readouterr().err.splitlines()
    assert "left out 2 records" in line


@pytest.mark.parametrize(
    ("trace", "line"),
    [
        (None, "(the record is no longer available)"),
        (Trace(0, Sender()), "(the record names no sender)"),
        (Trace(0, Sender(source="agent/é", id='a" b')), 'source="agent/é" id="a\\" b"'),
        (
            Trace(0, Sender(tenant="acme"), is_withheld=True),
            'tenant="acme" (source and id are withheld, because a user was erased)',
        ),
    ],
)
def test_a_trace_is_described_on_one_line(trace, line):
    assert describe_trace(trace) == line
