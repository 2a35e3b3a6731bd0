"""Run a long-lived command with a terminal as its output, where the server prints its first token."""

import os
import subprocess
from contextlib import contextmanager, suppress

import pytest


@contextmanager
def start_on_terminal(arguments, **options):
    """Start a command, yield an iterator over its output lines, and stop it afterwards."""
    reading_end, terminal = pytest.importorskip("pty").openpty()
    with os.fdopen(reading_end, encoding="utf-8") as output:
        try:
            process = subprocess.Popen(arguments, stdout=terminal, stderr=terminal, **options)
        finally:
            os.close(terminal)

        def read_lines():
            with suppress(OSError):  # Linux reports the end of a terminal's output as an error.
                yield from output

        with process:
            lines = read_lines()
            try:
                yield lines
            finally:
                process.terminate()
                list(lines)  # A full terminal would block the command while it stops.
