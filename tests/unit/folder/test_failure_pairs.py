"""Two failures in a row lose no acknowledged write, and a read between them is either complete or an error.

Each failure leaves the folder in its own state, such as with a write-ahead log, and the next program must cope with
that state during another failure. A new entry in `FAILURES` is paired with all others, in both orders.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, nullcontext
from functools import cache
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.failing_program import FAILURES

pytestmark = [pytest.mark.unit, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's limits")]
ROOT = Path(__file__).parents[3]
_CAPABILITIES = "-dac_override,-dac_read_search"
WITHOUT_ROOTS_RIGHTS = ["setpriv", f"--bounding-set={_CAPABILITIES}", f"--inh-caps={_CAPABILITIES}"]


@contextmanager
def make_read_only(folder):
    modes = {path: path.stat().st_mode for path in (folder, *folder.rglob("*"))}
    for path, mode in modes.items():
        path.chmod(mode & ~0o222)
    try:
        yield
    finally:
        for path, mode in modes.items():
            path.chmod(mode)


def run_program(folder, failure, name):
    """Return what a program reported during a failure."""
    command = [sys.executable, "-B", "-m", "tests.support.failing_program", str(folder), failure, name]
    if failure == "read-only disk" and os.geteuid() == 0:
        if shutil.which("setpriv") is None:
            pytest.skip("root ignores permissions, and there is no setpriv to take that from it")
        command = WITHOUT_ROOTS_RIGHTS + command

    with make_read_only(folder) if failure == "read-only disk" else nullcontext():
        result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    assert result.returncode == (-signal.SIGKILL if failure == "kill" else 0), result.stderr
    return [json.loads(line) for line in result.stdout.splitlines()]


@pytest.fixture(scope="module")
def fail_first(tmp_path_factory):
    """Return a function that gives a folder after one failure, and the reports so far. The tests copy that folder."""

    @cache
    def fail(failure):
        folder = tmp_path_factory.mktemp("first") / "data"
        with Memory(folder, model="hashing") as memory:
            memory.add("before", user="ann")
        return folder, [{"acknowledged": "before"}, *run_program(folder, failure, "first")]

    return fail


def check_reads(reports):
    """Assert that each read has every write acknowledged before it, once, and nothing that was never written."""
    acknowledged, uncertain = [], set()
    for report in reports:
        match report:
            case {"acknowledged": text}:
                acknowledged.append(text)
            case {"uncertain": text}:
                uncertain.add(text)
            case {"read": texts}:
                assert sorted(text for text in texts if text not in uncertain) == sorted(acknowledged), reports
                assert len(texts) == len(set(texts)), reports


@pytest.mark.parametrize("second", FAILURES)
@pytest.mark.parametrize("first", FAILURES)
def test_guarantee_9_two_failures_in_a_row_lose_no_acknowledged_write(
    fail_first, first, second, data, run, monkeypatch
):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    folder, reports = fail_first(first)
    shutil.copytree(folder, data, ignore=shutil.ignore_patterns("channel"))  # A socket cannot be copied.
    reports = [*reports, *run_program(data, second, "second")]

    with Memory(data, model="hashing") as memory:
        reports.append({"acknowledged": memory.add("afterwards", user="ann").text})
        reports.append({"read": [entry.text for entry in memory.list(user="ann")]})
    check_reads(reports)

    verified = run("audit", "verify")
    assert verified.code == 0, verified.out + verified.err
