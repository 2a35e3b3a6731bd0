"""Helpers that run the examples and the documentation's code blocks as a reader would."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

_ROOT = Path(__file__).parents[2]
SUPPORT_AGENT = _ROOT / "examples" / "support_agent"


def run_example(name: str, *arguments: str, said: str = "") -> str:
    """Run an example in a subprocess, and return its output."""
    environment = {**os.environ, "PYTHONPATH": str(_ROOT)}
    command = [sys.executable, f"examples/{name}", *arguments]
    done = subprocess.run(command, cwd=_ROOT, env=environment, input=said, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def read_programs(page, language="python"):
    """Return the code blocks on a documentation page."""
    return re.findall(rf"```{language}\n(.*?)```", (_ROOT / "docs" / page).read_text("utf-8"), re.DOTALL)


def read_web_application():
    """Return the example `app.py`, and the guide's version of `ask_model` for Anthropic's API."""
    _excerpt, for_anthropic = read_programs("guide/web-application.md")
    return (SUPPORT_AGENT / "app.py").read_text("utf-8"), for_anthropic


def find_block(page, text, language="sh"):
    """Return the one block of a page that contains this text."""
    (block,) = [block for block in read_programs(page, language) if text in block]
    return block


def fill_in(program, values):
    """Replace a page's addresses and credentials with the test's."""
    for printed, real in values.items():
        assert printed in program
        program = program.replace(printed, real)
    return program


def run_program(program, **names):
    """Run a page's program in this process; return its variables."""
    exec(program, names)  # noqa: S102 -- the manual's own code
    return names


def matches(shown, printed):
    """Return whether the output matches the documentation.

    "…" matches anything, and so do an abbreviated id and the date on which the pages were written.
    """
    parts = re.split(r"(?:\w{8}-)?…|(?:\w+day, )?2026-12-26", shown)
    pattern = ".*".join(map(re.escape, parts))
    # An elided count may be 1, so "… usage records" also matches "1 usage record".
    pattern = re.sub(r"\.\*((?:\\ [a-z]+){1,2}?)s\b", r".*(?:\1s|\\b1\1)", pattern)
    return re.fullmatch(pattern, printed, re.DOTALL)


def join_lines(script):
    """Split a shell block into one command per line, dropping blank lines and comments."""
    lines = script.replace("\\\n", " ").splitlines()
    return [line for line in lines if line.strip() and not line.startswith("#")]
