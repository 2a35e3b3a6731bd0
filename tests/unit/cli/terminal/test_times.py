"""How times on the command line are parsed, and echoed to the user."""

from __future__ import annotations

import random
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from mnemolog.cli.terminal.moments import instant
from mnemolog.domain.values.times import from_datetime, from_text, to_text
from mnemolog.inputs.moments import parse_moment
from mnemolog.settings.settings import BadConfiguration

pytestmark = pytest.mark.unit
BERLIN = ZoneInfo("Europe/Berlin")
NOW = from_datetime(datetime(2026, 12, 18, 15, 0, tzinfo=UTC))
"""A Friday, 16:00 in Berlin."""


def read(text: str, *, until: bool = False, zone: ZoneInfo = BERLIN) -> str:
    """Parse a time, and format it to the second."""
    return to_text(parse_moment(text, NOW, until=until, zone=zone).at)[:19]


@pytest.mark.parametrize(
    ("text", "since", "until"),
    [
        ("2026-12-16", "2026-12-15T23:00:00", "2026-12-16T22:59:59"),
        ("16.12.2026", "2026-12-15T23:00:00", "2026-12-16T22:59:59"),
        ("16 Dec 2026", "2026-12-15T23:00:00", "2026-12-16T22:59:59"),
        ("December 16, 2026", "2026-12-15T23:00:00", "2026-12-16T22:59:59"),
        ("2026-11", "2026-10-31T23:00:00", "2026-11-30T22:59:59"),
        ("yesterday", "2026-12-16T23:00:00", "2026-12-17T22:59:59"),
        ("today", "2026-12-17T23:00:00", "2026-12-18T15:00:00"),
        ("Tuesday", "2026-12-14T23:00:00", "2026-12-15T22:59:59"),
        ("last friday", "2026-12-10T23:00:00", "2026-12-11T22:59:59"),
        ("2026-12-16 UTC", "2026-12-16T00:00:00", "2026-12-16T23:59:59"),
    ],
)
def test_a_date_means_end_of_day_for_until_and_start_of_day_otherwise(text: str, since: str, until: str) -> None:
    assert (read(text), read(text, until=True)) == (since, until)


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("2026-12-16T14:30:00Z", "2026-12-16T14:30:00"),
        ("2026-12-16T14:30:00+05:30", "2026-12-16T09:00:00"),
        ("2026-12-16 14:30", "2026-12-16T13:30:00"),
        ("2026-12-16T14:30", "2026-12-16T13:30:00"),
        ("2026-12-16 14:30 America/New_York", "2026-12-16T19:30:00"),
        ("2016-12-31T23:59:60Z", "2017-01-01T00:00:00"),
        ("yesterday 14:30", "2026-12-17T13:30:00"),
        ("tuesday at 2pm", "2026-12-15T13:00:00"),
        ("14:30", "2026-12-18T13:30:00"),
        ("now", "2026-12-18T15:00:00"),
        ("3 days ago", "2026-12-15T15:00:00"),
        ("2h", "2026-12-18T13:00:00"),
        ("an hour ago", "2026-12-18T14:00:00"),
        ("1 month ago", "2026-11-18T15:00:00"),
        ("1766016000", "2025-12-18T00:00:00"),
    ],
)
def test_since_and_until_parse_an_exact_time_identically(text: str, at: str) -> None:
    assert read(text) == read(text, until=True) == at


@pytest.mark.parametrize(
    ("now", "text", "at"),
    [
        ("2026-03-29T01:30:00Z", "2 hours ago", "2026-03-28T23:30:00"),
        ("2026-03-29T01:10:00Z", "30m", "2026-03-29T00:40:00"),
        ("2026-10-25T03:00:00Z", "3h", "2026-10-25T00:00:00"),
        ("2026-10-25T01:30:00Z", "10 minutes ago", "2026-10-25T01:20:00"),
        ("2026-10-25T11:00:00Z", "a day ago", "2026-10-24T10:00:00"),
    ],
)
def test_hours_are_elapsed_time_and_days_follow_the_calendar_when_clocks_change(now: str, text: str, at: str) -> None:
    for until in (False, True):
        assert to_text(parse_moment(text, from_text(now), until=until, zone=BERLIN).at)[:19] == at


def test_daylight_saving_gaps_and_overlaps_are_resolved() -> None:
    """In Berlin, 02:30 does not exist on 2026-03-29, and occurs twice on 2026-10-25."""
    assert read("2026-03-29 02:30") == read("2026-03-29 03:30") == "2026-03-29T01:30:00"
    assert read("2026-10-25 02:30") == "2026-10-25T00:30:00"
    assert read("2026-10-25 02:30", until=True) == "2026-10-25T01:30:00"
    assert (read("2026-03-29"), read("2026-03-29", until=True)) == ("2026-03-28T23:00:00", "2026-03-29T21:59:59")
    assert (read("2026-10-25"), read("2026-10-25", until=True)) == ("2026-10-24T22:00:00", "2026-10-25T22:59:59")
    beirut = ZoneInfo("Asia/Beirut")  # Beirut's clocks change at midnight
    assert read("2026-03-29", zone=beirut) == "2026-03-28T22:00:00"
    assert read("2026-03-28", until=True, zone=beirut) == "2026-03-28T21:59:59"


@pytest.mark.parametrize(
    "text", ["soon", "2026-13-01", "25:00", "12/11/2026", "2026-12-16 14:30 Middle/Earth", "0000-01-01"]
)
def test_an_invalid_time_is_rejected_with_examples(text: str) -> None:
    with pytest.raises(BadConfiguration, match="--as-of must be a time such as 2026-12-18"):
        instant("--as-of", text)


@pytest.mark.parametrize("text", ["999999999", "1799064000.5", "20270104123000", "20270104"])
def test_a_rejected_number_is_explained_with_the_accepted_lengths_of_a_unix_time(text: str) -> None:
    with pytest.raises(BadConfiguration, match="a number must be a Unix time of 10, 13 or 16 digits"):
        instant("--as-of", text)


def test_an_inexact_time_is_echoed_as_it_was_interpreted(capsys: pytest.CaptureFixture[str]) -> None:
    instant("--since", "2026-12-16T14:30:00Z")
    assert capsys.readouterr() == ("", "")
    instant("--since", "2026-12-16 UTC")
    said = "--since 2026-12-16 UTC: 2026-12-16 00:00:00 UTC, which is 2026-12-16T00:00:00.000000Z\n"
    assert capsys.readouterr() == ("", said)


def test_random_text_is_parsed_as_a_time_or_rejected() -> None:
    chance, refused = random.Random(7), 0
    words = [
        "2026",
        "12",
        "31",
        "-",
        "/",
        ".",
        ":",
        " ",
        "T",
        "Z",
        "ago",
        "day",
        "month",
        "yesterday",
        "pm",
        "9999",
        "0",
    ]
    for _ in range(5_000):
        text = "".join(chance.choice(words) for _ in range(chance.randrange(1, 8)))
        try:
            assert isinstance(parse_moment(text, NOW, until=chance.random() < 0.5, zone=BERLIN).at, int)
        except (ValueError, OverflowError):
            refused += 1
    assert 0 < refused < 5_000


def test_the_error_message_names_an_unknown_time_zone(run):
    refused = run("audit", "usage", "--since", "yesterday Europe/Atlantis")
    assert (refused.code, "unknown time zone 'Europe/Atlantis'" in refused.err) == (2, True)
