"""Help, typos, option aliases, and terminals that cannot display every character."""

from __future__ import annotations

import io
import sys
from pathlib import Path

import pytest

from mnemolog.cli.main import main, parser
from mnemolog.cli.terminal.parser import configure_streams, normalize_arguments
from tests.support.command_line import Run, made

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("", "--help"),
        ("help", "--help"),
        ("help serve", "serve --help"),
        ("help clients create", "clients create --help"),
        ("serve help", "serve --help"),
        ("publish help", "publish help"),
        ("version", "--version"),
        ("--data x log show", "log show --data x"),
        ("--data=x log show", "log show --data=x"),
        ("serve \u2014no_auth \u2013port 1", "serve --no-auth --port 1"),
        ("publish -- --no_auth", "publish -- --no_auth"),
        ("erase memory a_b --tenant=a_b", "erase memory a_b --tenant=a_b"),
    ],
)
def test_unambiguous_variants_of_a_command_are_normalized(typed: str, meant: str) -> None:
    assert normalize_arguments(typed.split(), {"serve", "log", "publish", "clients"}) == meant.split()


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("sreve", "`serve`"),
        ("start", "`serve`"),
        ("remove", "`erase`"),
        ("history", "`audit show`"),
        ("client create", "`clients`"),
        ("log shwo", "`show`"),
        ("help tokns", "`tokens`"),
        ("log show --folow", "--follow"),
        ("tokens create --tennant acme --tenant a", "--tenant"),
    ],
)
def test_a_mistyped_command_gets_a_suggestion(typed: str, meant: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(typed.split())
    assert ended.value.code == 2
    assert f"did you mean {meant}?" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("retire", "`Memory.retire`"),
        ("erase user ann", "`mnemolog people erase USER`"),
        ("erase person ann", "`mnemolog people erase USER`"),
        ("erase ann", "`mnemolog people erase USER`"),
        ("forget ann", "`mnemolog people erase USER`"),
    ],
)
def test_a_better_suggestion_takes_precedence_over_a_similar_name(typed, meant, capsys):
    with pytest.raises(SystemExit):
        main(typed.split())
    error = capsys.readouterr().err
    assert meant in error
    assert "did you mean" not in error


def test_every_way_to_ask_for_help_exits_with_0(capsys: pytest.CaptureFixture[str]) -> None:
    for typed in ([], ["help"], ["help", "log", "show"]):
        with pytest.raises(SystemExit) as ended:
            main(typed)
        assert not ended.value.code
        assert capsys.readouterr().out.startswith("usage: mnemolog")


def test_an_option_may_be_abbreviated() -> None:
    assert parser(["log"]).parse_args(["log", "show", "--lim=3"]).limit == 3


@pytest.mark.parametrize(
    ("typed", "says"),
    [
        ("audit show --invoker ann", "unrecognized arguments: --invoker"),
        ("audit replay --at=now", "unrecognized arguments: --at"),
        ("audit verify -j 2", "unrecognized arguments: -j"),
        ("log show --last 3", "unrecognized arguments: --last"),
        ("log show -f", "unrecognized arguments: -f"),
        ("events -n 3", "unrecognized arguments: -n"),
        ("list --data-dir x", "unrecognized arguments: --data-dir"),
        ("list --server http://memory", "unrecognized arguments: --server"),
        ("keys renew key.json --url http://memory", "unrecognized arguments: --url"),
        ("people erase ann --preview", "unrecognized arguments: --preview"),
        ("erase owner --agent planner --user ann", "give AGENT as a positional argument"),
        ("erase owner planner --user=ann", "give USER as a positional argument"),
        ("erase memory --id AB", "as a positional argument"),
        ("import notes --new-form", "unrecognized arguments: --new-form"),
        ("worker --role all", "give ROLE as a positional argument"),
    ],
)
def test_a_removed_option_is_refused(typed, says, capsys):
    with pytest.raises(SystemExit) as ended:
        parser().parse_args(typed.split())
    assert ended.value.code == 2
    assert says in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize(
    "typed",
    ["forget --containing a --containing b", "undo --writer a --writer b", 'list --where {"a":1} --where {"b":2}'],
)
def test_a_repeated_filter_is_refused(typed, capsys):
    with pytest.raises(SystemExit):
        parser().parse_args(typed.split())
    assert "can be given only once" in capsys.readouterr().err


def test_a_text_that_looks_like_a_removed_option_can_follow_two_dashes():
    assert parser(["add"]).parse_args(["add", "--user", "ann", "--", "--url"]).text == "--url"


def test_a_tilde_is_expanded_in_options(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The shell does not expand `--data=~/x`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    assert made(run("config", "show", "--json", where=Path("~/x")))["data"] == str(tmp_path / "x")


@pytest.mark.parametrize(("as_json", "printed"), [(False, b"? caf\xe9"), (True, "\U0001f44d café".encode())])
def test_a_terminal_without_utf_8_gets_replacement_characters_but_json_stays_utf_8(
    as_json: bool, printed: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    raw = type("Terminal", (io.BytesIO,), {"isatty": lambda _: True})()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(raw, "cp1252"))
    configure_streams(as_json=as_json)
    sys.stdout.write("\U0001f44d café")
    sys.stdout.flush()
    assert raw.getvalue() == printed


@pytest.mark.parametrize("token", ["-" + "a1" * 21, "--a" + "_b" * 20])
def test_a_token_may_begin_with_a_dash(token: str) -> None:
    given = normalize_arguments(["undo", "--of", "x", f"--token={token}"], ["undo"])
    assert parser(given).parse_args(given).token == token


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("events --count", ""),
        ("retention set --message-days 1 --type debug", ""),
        ("events --untl today", "--until?\n"),
        ("events --filter {}", "--where?\n"),
    ],
)
def test_only_a_related_option_is_suggested(capsys, command, advice):
    with pytest.raises(SystemExit):
        main(command.split())
    assert capsys.readouterr().err.partition("did you mean ")[2] == advice
