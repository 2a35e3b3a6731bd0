"""Output is formatted for people on a terminal, and stays unchanged in a pipe."""

from __future__ import annotations

import pytest

from mnemolog.cli.terminal import tables
from tests.support.command_line import Run, made

pytestmark = pytest.mark.unit


@pytest.fixture
def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a terminal with 60 columns."""
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "60")
    monkeypatch.setenv("TERM", "dumb")


def test_credentials_are_listed_as_a_table_on_a_terminal_and_as_lines_in_a_pipe(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = made(run("tokens", "create", "--tenant", "acme", "--user", "ann", "--json"))
    assert run("tokens", "list").out.startswith(f"{token['id']}  tenant=acme  rights=person  since ")
    listed = run("tokens", "list", "--json")
    monkeypatch.setattr("mnemolog.cli.access.read_by_a_person", lambda: True)
    assert run("tokens", "list", "--json") == listed
    head, row = run("tokens", "list").out.splitlines()[:2]
    assert head.split()[:2] == ["id", "tenant"]
    assert row.split()[:2] == [token["id"], "acme"]


@pytest.mark.usefixtures("narrow")
def test_a_line_is_cut_to_the_terminal_width_and_has_no_control_characters(capsys: pytest.CaptureFixture[str]) -> None:
    """The line can contain users' text, which must not be interpreted as colour codes or markup."""
    tables.line(("[red]1", ""), ("\x1b[31m\u202e" + "x" * 99, "bold"))
    (shown,) = capsys.readouterr().out.splitlines()
    assert len(shown) == 60
    assert shown.startswith("[red]1  \N{REPLACEMENT CHARACTER}[31m\N{REPLACEMENT CHARACTER}xxx")
    assert tables.strip_controls("\U0001f469\u200d\U0001f4bb ü") == "\U0001f469\u200d\U0001f4bb ü"
