"""A one-time link opens the console once and expires after ten minutes. Its code is not stored in the folder."""

from __future__ import annotations

from pathlib import Path

import pytest

from mnemolog.server.console_links import Links

pytestmark = pytest.mark.unit

MINUTE = 60_000_000


def _code(link: str) -> str:
    assert link.startswith("http://server/console#once=")
    return link.partition("=")[2]


def test_a_link_works_only_once(tmp_path: Path) -> None:
    links = Links(tmp_path)
    code = _code(links.link("http://server", "acme"))
    assert not [file for file in tmp_path.rglob("*") if file.is_file() and code in file.name + file.read_text()]
    assert [links.take("another"), links.take(code), links.take(code)] == [None, "acme", None]


def test_a_link_expires_after_ten_minutes(tmp_path: Path) -> None:
    """Expired links are removed when the next one is created."""
    at = MINUTE
    links = Links(tmp_path, lambda: at)
    first, second, third = (_code(links.link("http://server", name)) for name in "abc")
    at += 10 * MINUTE - 1
    assert links.take(first) == "a"
    at += 1
    assert links.take(second) is None
    links.link("http://server")
    assert len(list((tmp_path / "console-links").iterdir())) == 1
    assert links.take(third) is None
