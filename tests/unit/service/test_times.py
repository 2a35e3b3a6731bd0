"""A caller's time is read correctly, or refused with the cause."""

import time
from datetime import UTC, datetime, timedelta

import pytest
from pydantic import ValidationError

from mnemolog import Memory, SessionEvent
from mnemolog.cli.terminal.moments import instant
from mnemolog.client import Invalid
from mnemolog.client.importer.times import parse_time
from mnemolog.domain.aggregates.memory import NewMemory
from mnemolog.domain.aggregates.undo import SetText
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.schema import FROM_LOG, validate
from mnemolog.domain.values.time_input import check_time
from mnemolog.domain.values.times import extend_day, from_text, to_text
from mnemolog.service.recall_times import resolve_range
from mnemolog.settings.settings import BadConfiguration
from mnemolog.timezones import parse_timezone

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
    assert to_text(from_text(check_time(text))) == "2027-01-04T12:30:00.000000Z"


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


def test_stored_commands_and_copied_expiries_use_the_lenient_time_parser():
    fields = {"content": "Ida has a ticket.", "expires": "2027-01-04+02:00"}
    with pytest.raises(ValidationError):
        validate(NewMemory, fields)
    assert validate(NewMemory, fields, FROM_LOG).expires == fields["expires"]
    assert validate(SetText, {"memory": "id", "expected": 1, "metadata": None, **fields}).expires == fields["expires"]


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize("convert", [str, datetime.fromisoformat])
def test_timezone_applies_to_a_time_of_day(memory, convert):
    evening = {"since": convert("2026-07-23T18:00"), "until": convert("2026-07-23T23:00"), "user": "ida"}
    assert len(memory.search_messages("ferry", timezone="America/Los_Angeles", **evening)) == 1
    assert "ferry" in memory.context("ferry", timezone="America/Los_Angeles", **evening).text
    assert len(memory.search_messages("ferry", **evening)) == 0


@pytest.mark.usefixtures("in_berlin")
def test_without_a_timezone_strings_are_utc_and_naive_datetimes_are_local(memory):
    def find(moment, **options):
        return len(memory.search_messages("ferry", user="ida", since=moment, until=moment, **options))

    assert find("2026-07-24T02:30") == find("2026-07-24T02:30", now="2026-08-01T12:00-07:00") == 1
    assert find(datetime.fromisoformat("2026-07-24T04:30")) == 1


def test_a_range_includes_both_occurrences_of_a_repeated_hour():
    start, end = resolve_range("2026-10-25T02:30", "2026-10-25T02:30", parse_timezone("Europe/Berlin"), "Europe/Berlin")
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
