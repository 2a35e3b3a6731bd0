"""A zone is found by its IANA name, and any other text gets one clear error."""

import sys
import zoneinfo
from datetime import UTC, datetime, timedelta

import pytest

from mnemolog.inputs.timezones import parse_timezone

pytestmark = pytest.mark.unit


def test_a_zone_applies_daylight_saving_time():
    berlin = parse_timezone("Europe/Berlin")
    assert [datetime(2026, month, 1, tzinfo=berlin).utcoffset() for month in (1, 7)] == [
        timedelta(hours=1),
        timedelta(hours=2),
    ]


@pytest.mark.parametrize(
    "name",
    ["", "Seoul", "Asia", "Asia/", "+09:00", "../UTC", "/UTC", "zone.tab", "__init__/x", "a\0b", "\ud800", "a/" * 999],
)
def test_an_invalid_zone_name_is_refused_with_an_example(name):
    with pytest.raises(ValueError, match=r"^unknown time zone .{2,80}; use an IANA name such as"):
        parse_timezone(name)


def test_without_a_zone_database_utc_works_and_the_error_names_the_remedy(monkeypatch):
    for module in ["tzdata", *(name for name in sys.modules if name.startswith("tzdata."))]:
        monkeypatch.setitem(sys.modules, module, None)
    zoneinfo.reset_tzpath([])
    zoneinfo.ZoneInfo.clear_cache()
    try:
        assert parse_timezone("UTC") is UTC
        with pytest.raises(ValueError, match=r"'Asia/Seoul'; this system has no time zone database.*install tzdata"):
            parse_timezone("Asia/Seoul")
    finally:
        zoneinfo.reset_tzpath()
