"""A silent command shows a status line on a terminal, without affecting its output."""

import os
import select
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout
from types import SimpleNamespace

import pytest

from mnemolog.cli import config
from mnemolog.cli.main import main
from mnemolog.cli.terminal import activity
from mnemolog.cli.terminal.activity import show_activity
from mnemolog.process.progress_bar import ProgressBar
from tests.support.waiting import until

pty = pytest.importorskip("pty")
pytestmark = pytest.mark.unit
WORKING = "mnemolog: working"


class Screen:
    """The other end of a pseudo-terminal."""

    def __init__(self, descriptor):
        self.descriptor = descriptor
        self._received = b""

    def read(self):
        while select.select([self.descriptor], [], [], 0)[0]:
            self._received += os.read(self.descriptor, 1 << 16)
        return self._received.decode()

    def wait_for(self, text, count=1):
        until(lambda: self.read().count(text) >= count)

    def list_lines(self):
        """Return the lines as a person sees them: after a carriage return, text overwrites the line."""
        lines = []
        for written in self.read().split("\n"):
            line = ""
            for part in written.split("\r"):
                line = part + line[len(part) :]
            lines.append(line.rstrip())
        return lines


@pytest.fixture
def terminal(monkeypatch):
    """Return a context manager that connects the standard streams to a terminal. pytest resets them after a fixture."""
    monkeypatch.setattr(activity, "_SILENT_SECONDS", 0)
    monkeypatch.setattr(activity, "_TICK_SECONDS", 0.005)
    monkeypatch.setenv("TERM", "xterm")

    @contextmanager
    def connect():
        screen, device = pty.openpty()
        with (
            os.fdopen(screen, "rb"),
            os.fdopen(device, encoding="utf-8") as keyboard,
            os.fdopen(device, "w", encoding="utf-8", closefd=False) as output,
            monkeypatch.context() as patch,
        ):
            for name, stream in {"stdin": keyboard, "stdout": output, "stderr": output}.items():
                patch.setattr(sys, name, stream)
            yield Screen(screen)

    return connect


def wait_for_ticks(monkeypatch):
    """Wait until the status line has had several chances to appear."""
    ticks = []
    clock = activity.time.monotonic
    monkeypatch.setattr(activity, "time", SimpleNamespace(monotonic=lambda: ticks.append(1) or clock()))
    until(lambda: len(ticks) > 5)


def test_a_silent_command_shows_a_status_line(terminal, monkeypatch):
    with terminal() as screen:

        def work(*_):
            screen.wait_for(WORKING)
            sys.stdout.write("first\n")
            screen.wait_for(WORKING, screen.read().count(WORKING) + 2)
            sys.stdout.buffer.write(b"second\n")
            return 0

        monkeypatch.setattr(config, "add_config", lambda parser: parser.set_defaults(run=work))
        monkeypatch.setattr("mnemolog.monitoring.logs.configure", lambda *_: None)
        assert main(["config"]) == 0
        until(lambda: screen.list_lines() == ["first", "second", ""])


def test_an_unfinished_line_is_not_overwritten(terminal, monkeypatch):
    with terminal() as screen:
        with show_activity():
            sys.stdout.write("checking... ")
            wait_for_ticks(monkeypatch)
            sys.stdout.write("ok\n")
        until(lambda: screen.list_lines() == ["checking... ok", ""])


def test_the_status_line_is_hidden_while_the_user_types(terminal, monkeypatch):
    with terminal() as screen, show_activity(), ThreadPoolExecutor(1) as background:
        status = sys.stdin.buffer._status
        typed = background.submit(sys.stdin.buffer.read)
        until(lambda: status._pending_calls)
        wait_for_ticks(monkeypatch)
        shown = screen.read().count(WORKING)
        wait_for_ticks(monkeypatch)
        shown_later = screen.read().count(WORKING)

        os.write(screen.descriptor, b"a secret\n\x04")
        assert typed.result() == b"a secret\n"
        assert shown_later == shown
        screen.wait_for(WORKING, shown + 1)


def test_the_status_line_appears_before_and_after_a_progress_bar(terminal):
    with terminal() as screen, show_activity():
        with ProgressBar() as bar:
            screen.wait_for(WORKING, 2)
            bar.update("reading", 1, 2)
            screen.wait_for("reading")
        screen.wait_for(WORKING, screen.read().count(WORKING) + 2)


@pytest.mark.parametrize("connect", [os.pipe, lambda: [end.detach() for end in socket.socketpair()]])
def test_the_prompt_of_the_next_program_in_a_pipeline_is_not_overwritten(terminal, connect):
    reader, writer = connect()
    threads = set(threading.enumerate())
    with terminal() as screen, os.fdopen(reader, "rb") as received:
        os.write(sys.stderr.fileno(), b"Password: ")
        with os.fdopen(writer, "w", encoding="utf-8") as pipe, redirect_stdout(pipe), show_activity():
            assert set(threading.enumerate()) <= threads  # Only a new thread could draw the line.
            with ProgressBar(at_once=True) as bar:
                bar.update("reading", 1, 2)
            sys.stdout.write("café\n")
        assert received.read() == "café\n".encode()
        os.write(sys.stderr.fileno(), b"typed")
        screen.wait_for("typed")
        assert screen.read() == "Password: typed"


def test_progress_lines_are_printed_in_a_pipeline_if_the_errors_go_to_a_file(capsys):
    reader, writer = os.pipe()
    with os.fdopen(reader), os.fdopen(writer, "w") as pipe, redirect_stdout(pipe), ProgressBar(at_once=True) as bar:
        bar.update("reading", 1, 2)
    assert capsys.readouterr().err == "reading: 1 of 2\n"


def test_the_prompt_of_the_previous_program_in_a_pipeline_is_not_overwritten(terminal, monkeypatch):
    reader, writer = os.pipe()
    with terminal() as screen, os.fdopen(reader, encoding="utf-8") as pipe, monkeypatch.context() as patch:
        patch.setattr(sys, "stdin", pipe)
        with show_activity():
            wait_for_ticks(monkeypatch)
            assert screen.read() == ""

            os.write(writer, b"one\ntwo\n")
            os.close(writer)
            assert list(sys.stdin.buffer) == [b"one\n", b"two\n"]
            screen.wait_for(WORKING)


def test_progress_is_shown_while_the_output_goes_to_a_file(terminal, tmp_path):
    with terminal() as screen, (tmp_path / "out").open("w") as file, redirect_stdout(file), show_activity():
        screen.wait_for(WORKING)
        with ProgressBar() as bar:
            bar.update("reading", 1, 2, note="slowly")
            screen.wait_for("slowly")


def test_output_streams_are_unchanged_without_a_terminal():
    streams = sys.stdin, sys.stdout, sys.stderr
    with show_activity():
        assert (sys.stdin, sys.stdout, sys.stderr) == streams
