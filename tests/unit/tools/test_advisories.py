"""Known vulnerabilities in pinned packages are reported. Without a network, the check says that it was skipped."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from deploy.stack.kafka import free_port
from tests.support.web import WebRequest, served
from tools.advisories import main, pins

pytestmark = pytest.mark.unit
PINNED = "# made by uv\nold-one==1.0  # via us\nnew==2.1.post1 ; python_full_version < '3.13'\n"


@pytest.fixture
def service() -> Iterator[str]:
    """Serve advisories as OSV does: a result for each query, in order."""

    def answer(request: WebRequest) -> None:
        asked = json.loads(request.rfile.read(int(request.headers["content-length"])))["queries"]
        bad = {"vulns": [{"id": "GHSA-1", "modified": "2026-01-01T00:00:00Z"}]}
        results = [bad if one["package"]["name"] == "old-one" else {} for one in asked]
        request.reply(json.dumps({"results": results}).encode())

    with served(answer) as url:
        yield url


def test_pins_are_read_without_their_markers_and_comments() -> None:
    assert pins(PINNED) == [("new", "2.1.post1"), ("old-one", "1.0")]


def test_a_known_vulnerability_fails_the_check(
    service: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "constraints.txt").write_text(PINNED)
    assert main(tmp_path, service) == 1
    assert "old-one 1.0: https://osv.dev/vulnerability/GHSA-1\n1 of 2 " in capsys.readouterr().out
    (tmp_path / "constraints.txt").write_text(PINNED.replace("old-one", "renewed"))
    assert main(tmp_path, service) == 0


@pytest.mark.parametrize("page", [b"<html>Log in to the train's network</html>", b"{}"])
def test_a_captive_portal_response_counts_as_not_checked(
    page: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Captive portals answer every request with their own page."""
    (tmp_path / "constraints.txt").write_text(PINNED)
    with served(lambda request: request.reply(page)) as url:
        assert main(tmp_path, url) == 0
    assert "Advisories are not checked" in capsys.readouterr().err


def test_without_a_network_the_check_passes_and_says_that_nothing_was_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "constraints.txt").write_text(PINNED)
    assert main(tmp_path, f"http://127.0.0.1:{free_port()}") == 0
    assert "Advisories are not checked" in capsys.readouterr().err
