"""Hooks are installed where people stand, keep their own settings beside a holder, and can be switched off."""

from __future__ import annotations

import re
from contextlib import closing

import pytest

from tests.support.examples import read_programs
from tests.support.sandbox import Sandbox


@pytest.fixture
def sandbox(tmp_path):
    with closing(Sandbox(tmp_path)) as sandbox:
        yield sandbox


def test_the_page_runs(sandbox):
    """Each command prints what the page shows; "…" stands for anything."""
    page = "".join(read_programs("hooks-setup.md", "console"))
    steps = re.findall(r"^\$ (.*(?:\n    .*)*)\n((?:[^$\n].*\n)*)", page, re.MULTILINE)
    assert steps
    for command, shown in steps:
        done = sandbox.run("sh", "-c", command)
        assert done.returncode == 0, done.stderr
        shown_here = shown.replace("/home/ann/shop", str(sandbox.project)).replace("/home/ann", str(sandbox.home))
        assert re.fullmatch(".*".join(map(re.escape, shown_here.split("…"))), done.stdout, re.DOTALL), command
