"""A caller's time is read correctly, or refused with the cause."""

import os
import time
from datetime import UTC, date, datetime, timedelta

import pytest
from pydantic import ValidationError

from mnemolog import Memory, MemoryEvent, SessionEvent
from mnemolog.api import ROUTES
from mnemolog.cli.terminal.moments import instant
from mnemolog.client import Invalid
from mnemolog.client.importer.times import parse_time
from mnemolog.client.requests import make_request
from mnemolog.domain.aggregates.maintenance import ExtractedTarget
from mnemolog.domain.aggregates.memory import NewMemory
from mnemolog.domain.aggregates.undo import SetText
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.schema import FROM_LOG, validate
from mnemolog.domain.values.time_input import check_local_time, check_time
from mnemolog.domain.values.times import extend_day, from_text, to_text
from mnemolog.inputs.local_times import END_FIELDS, TIME_FIELDS
from mnemolog.inputs.timezones import parse_timezone
from mnemolog.service.recall_times import resolve_range
from mnemolog.service.services import find_signature
from mnemolog.service.timezone_argument import find_times
from mnemolog.settings.settings import BadConfiguration

pytestmark = pytest.mark.unit

MISTAKES = {
    "1799011200000": "Unix time",
    "2027-01-04+02:00": "also needs a time of day",
    "2027-01-04-05:00": "also needs a time of day",
    "2027-01-04T12:00:00 02:00": "%2B",
    "2027-01-04 12.30": "only seconds may have decimals",
}


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("times"), model="hashing") as opened:
        opened.conversation("trip", user="ida").add("user", "My ferry is booked.", created="2026-07-23T19:30:00-07:00")
        yield opened


@pytest.fixture
def in_berlin(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    "text",
    [
        *("2027-01-04T12:30:00Z", "2027-01-04t12:30:00z", "2027-01-04 12:30", "20270104T1230", "2027-W01-1T12:30"),
        *("2027-01-04_12:30:00", "2027-01-04-12:30:00", "20270104-1230", "2027-01-04T12:30:00,000000000"),
        *("2027-01-04T14:30+02", "2027-01-04 14:30:00 +0200", "2027-01-04T07:30:00.000-05:00", "2027-01-04T18+05:30"),
    ],
)
def test_every_unambiguous_time_format_is_parsed(text):
    assert to_text(from_text(check_local_time(text))) == "2027-01-04T12:30:00.000000Z"


@pytest.mark.parametrize(
    "text", ["2027-01-04T123Z", "2027-01-04 02:00:00.123456 PM+02:00", "2027-01-04T12:30+02.5", "2027-01-04012:30"]
)
def test_time_formats_that_python_would_misread_are_rejected(text):
    with pytest.raises(ValueError, match="ISO 8601"):
        check_time(text)


def test_a_unix_timestamp_is_never_parsed_as_a_date():
    for seconds in range(1_799_020_800, 1_799_020_800 + 200 * 86_400, 3_600):
        for digits in ("", "000", "000000"):
            with pytest.raises(ValueError, match="Unix time"):
                check_time(f"{seconds}{digits}")


def test_an_impossible_date_is_explained_without_quoting_it():
    with pytest.raises(ValueError, match="does not exist") as refusal:
        check_time("1987-02-30")
    assert "1987" not in str(refusal.value)


@pytest.mark.parametrize(("text", "cause"), MISTAKES.items())
def test_every_entry_point_explains_why_a_time_is_invalid(memory, text, cause):
    calls = [
        lambda: memory.events(since=text),
        lambda: memory.replay(user="ida", as_of=text),
        lambda: memory.search("ferry", user="ida", as_of=text),
        lambda: memory.search_messages("ferry", user="ida", until=text),
        lambda: memory.context("ferry", user="ida", now=text),
        lambda: memory.add("Ida has a ticket.", user="ida", expires=text),
        lambda: memory.session("trip", user="ida").add("paid", created=text),
    ]
    for call in calls:
        with pytest.raises(Invalid, match=cause):
            call()

    if not text.isdecimal():  # The CLI and the importer accept Unix timestamps.
        with pytest.raises(BadConfiguration, match=cause):
            instant("--since", text)
        with pytest.raises(Malformed):
            parse_time(text)


def test_a_numeric_as_of_gets_a_clear_error(memory):
    with pytest.raises(Invalid, match="not a number"):
        memory.replay(user="ida", as_of=1_799_064_000)


def test_a_lowercase_z_suffix_is_accepted_in_timestamps(memory):
    event = memory.session("z", user="zoe").add("paid", created="2026-01-04T12:00:00z")
    assert event.created == datetime(2026, 1, 4, 12, tzinfo=UTC)
    assert memory.events(user="zoe", since="2026-01-04T12:00:00z") == [event]
    assert memory.replay(user="zoe", as_of="2199-01-04T12:00:00z").events == [event]
    assert instant("--since", "2026-01-04T12:00:00z") == from_text("2026-01-04T12:00:00Z")


@pytest.mark.parametrize("pattern", ["%Y-%m-%d", "%Y%m%d", "%G-W%V-%u", "%G-W%V"])
def test_as_of_and_until_both_include_the_whole_day(memory, pattern):
    event = memory.session("day", user=pattern).add("paid")
    day = event.updated.strftime(pattern)
    assert memory.events(user=pattern, until=day) == memory.replay(user=pattern, as_of=day).events == [event]


def test_a_week_ends_on_sunday():
    assert extend_day("2027-W01") == "2027-01-10T23:59:59.999999Z"


@pytest.mark.parametrize("expires", ["2027-01-04+02:00", "2027-01-04T12:00"])
def test_stored_commands_and_copied_expiries_use_the_lenient_time_parser(expires):
    fields = {"content": "Ida has a ticket.", "expires": expires}
    with pytest.raises(ValidationError):
        validate(NewMemory, fields)
    assert validate(NewMemory, fields, FROM_LOG).expires == fields["expires"]
    assert validate(SetText, {"memory": "id", "expected": 1, "metadata": None, **fields}).expires == fields["expires"]


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    ("since", "until"),
    [
        ("2026-07-23T18:00", "2026-07-23T23:00"),
        (date(2026, 7, 23),) * 2,
        (datetime(2026, 7, 24, 2, tzinfo=UTC), datetime(2026, 7, 24, 3, tzinfo=UTC)),
        (from_text("2026-07-24T02:00:00Z"), from_text("2026-07-24T03:00:00Z")),
    ],
)
def test_timezone_applies_to_dates_and_to_text_without_an_offset(memory, since, until):
    evening = {"since": since, "until": until, "user": "ida"}
    assert len(memory.search_messages("ferry", timezone="America/Los_Angeles", **evening)) == 1
    assert "ferry" in memory.context("ferry", timezone="America/Los_Angeles", **evening).text


@pytest.mark.usefixtures("in_berlin")
def test_a_naive_datetime_is_always_local(memory):
    moment = datetime.fromisoformat("2026-07-24T04:30")
    for options in ({}, {"timezone": "Asia/Tokyo"}, {"now": "2026-08-01T12:00-07:00"}):
        assert len(memory.search_messages("ferry", user="ida", since=moment, until=moment, **options)) == 1

    chat, run = memory.conversation("old", user="nia"), memory.session("old", user="nia")
    stored = [
        memory.add("Took a ferry.", user="nia", created=moment),
        *memory.add_many([{"text": "Took a bus.", "created": moment}], user="nia"),
        chat.add("user", "Hello.", created=moment),
        *chat.add_many([{"role": "user", "text": "Again.", "created": moment}]),
        run.add("paid", created=moment),
        *run.add_many([{"type": "sent", "created": moment}]),
    ]
    assert {item.created for item in stored} == {datetime(2026, 7, 24, 2, 30, tzinfo=UTC)}
    assert run.events(where={"created": moment}) == stored[-2:]
    assert run.update(0, type="x", expected=stored[-2].updated.astimezone().replace(tzinfo=None)).type == "x"
    assert not memory.undo(writer="anonymous", user="nia", since=datetime.now(), answers_since=moment).actions  # noqa: DTZ005 -- naive


def test_text_with_a_time_of_day_but_no_offset_is_refused(memory):
    text, run = "2030-07-24T04:30", memory.session("trip", user="ida")
    calls = [
        lambda: memory.events(since=text),
        lambda: memory.events(where={"created": {"$lt": text}}),
        lambda: memory.sessions(where={"last_event": {"$in": [text]}}),
        lambda: memory.replay(user="ida", as_of=text),
        lambda: memory.search("ferry", user="ida", as_of=text),
        lambda: memory.search_messages("ferry", user="ida", until=text, now="2026-08-01T12:00-07:00"),
        lambda: memory.context("ferry", user="ida", now=text),
        lambda: memory.undo(writer="anonymous", user="ida", since=text),
        lambda: memory.add("Ida has a ticket.", user="ida", expires=text),
        lambda: memory.conversation("trip", user="ida").add("user", "Hello.", created=text),
        lambda: run.add("paid", created=text),
        lambda: run.update(0, type="paid", expected=text),
        lambda: MemoryEvent(user="ida", text="Has a ticket.", expires=text),
    ]
    for call in calls:
        with pytest.raises((Invalid, ValidationError), match="no time zone; add Z"):
            call()


def test_an_imported_file_may_omit_its_offsets(memory):
    row = {
        "id": "1",
        "agent": "a",
        "content": "Is vegan.",
        "created": "2026-01-04 12:00",
        "expires": "2099-01-04T12:00",
    }
    memory.send(make_request("imports.apply", dict, user="imp", export={"user": "imp", "memories": [row]}))
    (entry,) = memory.list(user="imp")
    assert (entry.created, entry.expires) == tuple(datetime(year, 1, 4, 12, tzinfo=UTC) for year in (2026, 2099))


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize("day", ["2025-10-26", date(2025, 10, 26), "20251026"], ids=repr)
def test_a_date_in_a_condition_is_its_whole_local_day(memory, day):
    run = memory.session(repr(day), user="dora")
    # The clocks went back on this day, so it had 25 hours.
    times = ["2025-10-25T21:59:59.999999Z", "2025-10-25T22:00Z", "2025-10-26T22:59:59.999999Z", "2025-10-26T23:00Z"]
    run.add_many({"type": "paid", "created": time} for time in times)

    expected = {"$eq": [1, 2], "$ne": [0, 3], "$lt": [0], "$lte": [0, 1, 2], "$gt": [3], "$gte": [1, 2, 3]}
    for how, sequences in (expected | {"$in": [1, 2], "$nin": [0, 3]}).items():
        operand = ("2025-10-26T12:00Z", day, "2020-01-01") if "in" in how else day
        assert [event.sequence for event in run.events(where={"created": {how: operand}})] == sequences, how


def test_over_http_a_date_in_a_condition_is_its_whole_day_in_utc(call):
    times = ["2024-05-15T23:59:59Z", "2024-05-16T00:00Z", "2024-05-16T23:59:59Z", "2024-05-17T00:00Z"]
    call("events.add_many", user="ann", session="run", events=[{"type": "paid", "created": time} for time in times])
    for test in ("2024-05-16", {"$gte": "2024-05-16", "$lte": "2024-05-16"}, {"gt": "2024-05-15", "lt": "2024-05-17"}):
        assert [event["sequence"] for event in call("events.page", where={"created": test})["items"]] == [1, 2]


@pytest.mark.parametrize("zone", ["Etc/GMT+12", "Etc/GMT-14"])
@pytest.mark.usefixtures("in_berlin")
def test_a_date_in_python_is_the_local_day(memory, zone):
    os.environ["TZ"] = zone
    time.tzset()
    event = memory.session("run", user=zone).add("paid")
    day = event.updated.astimezone().date()
    before, after = day - timedelta(days=1), day + timedelta(days=1)

    assert memory.events(user=zone, since=day, until=str(day)) == memory.replay(user=zone, as_of=day).events == [event]
    assert len(memory.sessions(user=zone, where={"last_event": day})) == 1
    assert memory.events(user=zone, until=before) == memory.events(user=zone, since=after) == []
    assert memory.replay(user=zone, as_of=before).events == []

    with memory.publisher() as publisher:
        publisher.outcome(publisher.publish(MemoryEvent(user=zone, text="Is away.", created=before, expires=after)))
    memory.add("Is abroad.", user=zone, created=str(before), expires=after)
    periods = [(entry.created.astimezone(), entry.expires.astimezone()) for entry in memory.list(user=zone)]
    assert [f"{start:%F %R} {end:%F %R}" for start, end in periods] == [f"{before} 00:00 {after} 23:59"] * 2


@pytest.mark.usefixtures("in_berlin")
def test_an_undos_period_for_answers_includes_its_last_day(memory):
    entry = memory.add("The account is 6666.", user="uma")
    chat = memory.conversation("refund", user="uma")
    answer = chat.add("assistant", "It goes to the account 6666.", given=[entry])
    day = answer.created.astimezone().date()
    memory.undo(memory=entry.id, version=1, user="uma", answers_since=day, answers_until=day).apply()
    assert memory.get_message(answer.id).withdrawn


@pytest.mark.usefixtures("in_berlin")
def list_times(times):
    for name, nested in times.items():
        yield from [(name, nested)] if isinstance(nested, bool) else list_times(nested)


def test_the_client_knows_every_time_that_the_server_takes():
    """The client cannot import the server's models, so it recognises times by their names."""
    models = [*(find_signature(name).request for name in ROUTES), MemoryEvent, SessionEvent, ExtractedTarget]
    times = {time for model in models for time in list_times(find_times(model))}
    times -= {("imported", False), ("expected", False)}  # An export is text already, and `expected` may be a number.
    assert times | {("created_at", False)} == {(name, name in END_FIELDS) for name in TIME_FIELDS}


def test_times_in_a_body_or_in_metadata_are_never_converted(memory):
    due = datetime.fromisoformat("2030-05-01T09:00")
    values, texts = {"created": due, "until": due.date()}, {"created": "2030-05-01T09:00:00", "until": "2030-05-01"}
    event = memory.session("due", user="meg").add("booked", values)
    assert event.body == memory.add("Dentist.", user="meg", metadata=values).metadata == texts
    assert SessionEvent(user="meg", session="due", type="booked", body=values).body == texts

    assert memory.count(user="meg", where=values) == 1
    assert memory.events(user="meg", where={"body": values}) == [event]


def test_a_range_includes_both_occurrences_of_a_repeated_hour():
    start, end = resolve_range("2026-10-25T02:30", "2026-10-25T02:30", parse_timezone("Europe/Berlin"))
    assert timedelta(microseconds=end - 1 - start) == timedelta(hours=1)


@pytest.mark.usefixtures("in_berlin")
def test_a_naive_pandas_timestamp_is_local_time(memory):
    noon = pytest.importorskip("pandas").Timestamp("2026-01-04 12:00")
    with memory.publisher() as publisher:
        publisher.outcome(publisher.publish(SessionEvent(user="pia", session="run", type="paid", created=noon)))

    (event,) = memory.events(user="pia", since=noon)
    assert event.created == datetime(2026, 1, 4, 11, tzinfo=UTC)
    assert memory.replay(user="pia", as_of=noon).events == []
    assert "2026-01-04" in memory.context("ferry", user="ida", now=noon).text


@pytest.mark.parametrize("start", [date(2025, 9, 7), datetime(2025, 9, 7)])  # noqa: DTZ001 -- local midnight
def test_a_day_whose_midnight_is_skipped_does_not_include_the_evening_before(memory, start):
    os.environ["TZ"] = "America/Santiago"
    time.tzset()
    user = f"santiago-{type(start).__name__}"
    session = memory.session("run", user=user)
    session.add("saturday", created="2025-09-06T23:30:00-04:00")
    session.add("sunday", created="2025-09-07T01:00:00-03:00")
    assert [event.type for event in memory.events(user=user, where={"created": {"$gte": start}})] == ["sunday"]
