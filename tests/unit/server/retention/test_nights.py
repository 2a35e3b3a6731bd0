"""The nightly report records what each sweep deleted, and reveals changed or removed lines."""

from __future__ import annotations

import json
import resource
from pathlib import Path

import pytest

from mnemolog.domain.values.times import DAY
from mnemolog.server.retention.nights import NightlyReport, report_nights
from mnemolog.workers.retention.sweeper import RetentionReport
from tests.support.given import NOON

pytestmark = pytest.mark.unit


def test_the_nightly_report_lists_each_sweep_and_detects_tampering(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "nights"
    assert report_nights(path, as_json=False) == 1
    for night in range(3):
        NightlyReport(path).add(
            NOON + night * DAY, NOON + night * DAY + 5, RetentionReport({("acme", "memories"): night})
        )
    assert report_nights(path, as_json=False) == 0
    assert "2 memories of acme" in capsys.readouterr().out
    lines = path.read_text().splitlines()
    path.write_text("\n".join([lines[0], lines[2]]) + "\n")
    assert report_nights(path, as_json=True) == 1
    said = capsys.readouterr()
    assert "a night is missing" in said.err
    assert [json.loads(line)["night"][:10] for line in said.out.splitlines()] == ["2026-11-18", "2026-11-20"]
    path.write_text("\n".join([lines[0].replace('"count": 0', '"count": 9'), *lines[1:]]) + "\n")
    assert report_nights(path, as_json=False) == 1


def test_the_nightly_report_lists_what_a_legal_hold_kept(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "nights"
    NightlyReport(path).add(NOON, NOON + 5, RetentionReport({}, {("acme", "memories"): 18}))
    NightlyReport(path).add(
        NOON + DAY, NOON + DAY + 5, RetentionReport({("acme", "messages"): 1}, {("acme", "memories"): 18})
    )
    assert report_nights(path, as_json=False) == 0
    output = capsys.readouterr()
    first, second = output.out.splitlines()
    assert "legal hold" in output.err
    assert first.endswith("nothing; not deleted: 18 memories of acme")
    assert second.endswith("1 message of acme; not deleted: 18 memories of acme")


def test_a_full_disk_does_not_make_the_nightly_report_look_tampered_with(tmp_path: Path) -> None:
    """A line is written completely or not at all, and retried when there is space."""
    path = tmp_path / "nights"
    NightlyReport(path).add(NOON, NOON + 5, RetentionReport({}))
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 20, before[1]))
    try:
        with pytest.raises(OSError, match="No space left"):
            NightlyReport(path).add(NOON + DAY, NOON + DAY + 5, RetentionReport({}))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    NightlyReport(path).add(NOON + DAY, NOON + DAY + 9, RetentionReport({}))
    assert report_nights(path, as_json=False) == 0
