"""The CLI's exit codes and its one-sentence error messages, which never include a traceback."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from tests.support.command_line import Run, facts, made

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("clients",), "argument COMMAND"),
        (("fly",), "invalid choice: 'fly'"),
        (("clients", "create", "--tenant"), "--tenant"),
        (("clients", "create", "--tenant", "a/b"), "--tenant must be a name without a slash"),
        (("clients", "create", "--tenant", " "), "--tenant"),
        (("clients", "create", "--tenant", "a", "--subscribers", "b"), "--subscribers requires --identityzone"),
        (("clients", "create", "--tenant", "a", "--id", "x" * 5_000), "invalid arguments: "),
        (("tokens", "create", "--tenant", "a", "--user", " "), "invalid arguments: "),
        (("tokens", "create", "--tenant", "a\udcff", "--user", "u"), "not UTF-8"),
        (("log", "show", "--limit", "0"), "argument --limit"),
        (("log", "show", "--limit", "some"), "argument --limit"),
        (("serve", "--port", "eighty"), "--port must be a whole number"),
        (("serve", "--no-auth", "--host", "::"), "MNEMOLOG_NO_AUTH"),
        (("config", "show", "--config", "no-such.toml"), "no-such.toml cannot be read"),
    ],
)
def test_a_wrong_command_line_exits_with_2(arguments: tuple[str, ...], says: str, run: Run, data: Path) -> None:
    said = run(*arguments)
    assert (said.code, said.out) == (2, "")
    assert says in said.err
    assert not (data / "mnemolog.db").exists() or not facts(data)


def test_an_unknown_variable_exits_with_2(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A silently ignored setting would mislead the user."""
    monkeypatch.setenv("MNEMOLOG_PROT", "1")
    said = run("clients", "list")
    assert (said.code, said.out) == (2, "")
    assert "MNEMOLOG_PROT is not a mnemolog setting" in said.err


@pytest.mark.parametrize(
    ("line", "must"),
    [
        ("port = true", "a whole number, not True"),
        ("port = 80.5", "a whole number, not 80.5"),
        ("write_wait = false", "a number of seconds"),
        ("never = 1", "true or false"),
        ("model = 5", "text, not 5"),
    ],
)
def test_a_setting_of_the_wrong_type_exits_with_2(line: str, must: str, run: Run, tmp_path: Path) -> None:
    file = tmp_path / "mnemolog.toml"
    file.write_text(line)
    said = run("config", "show", "--config", str(file))
    assert (said.code, said.out) == (2, "")
    assert f"{line.split(maxsplit=1)[0]} in {file} must be {must}" in said.err


@pytest.mark.parametrize("command", [("clients", "list"), ("log", "show"), ("clients", "create", "--tenant", "acme")])
def test_an_unusable_folder_exits_with_1(command: tuple[str, ...], run: Run, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("no folder")
    (tmp_path / "foreign").mkdir()
    (tmp_path / "foreign" / "mnemolog.db").write_bytes(b"these are no pages of SQLite" * 99)
    for name in ("file", "foreign"):
        said = run(*command, where=tmp_path / name)
        assert (said.code, said.out) == (1, "")
        assert said.err.startswith("mnemolog: ")
        assert str(tmp_path / name) in said.err


@pytest.mark.parametrize(
    ("host", "says"),
    [
        ("no-such-host.invalid", "--host must be an address of this machine"),
        ("192.0.2.1", "--host must be an address of this machine"),
        ("127.0.0.1", "choose another --port"),
    ],
)
def test_a_server_that_cannot_listen_says_which_option_is_wrong(host: str, says: str, run: Run) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        said = run("serve", "--host", host, "--port", str(taken.getsockname()[1]))
    assert (said.code, said.out) == (1, "")
    assert said.err.startswith(f"mnemolog: cannot listen on {host}:")
    assert says in said.err


@pytest.mark.parametrize(
    "command",
    [
        "log show",
        "clients list",
        "tokens revoke t-1",
        "keys list",
        "outcomes tail",
        "projections status",
        "projections rebuild",
        "retention status",
        "retention sweep",
        "erase owner bot ann --tenant acme",
        "erase tenant acme",
        "erase tenant acme --dry-run",
    ],
)
def test_a_mistyped_folder_exits_with_1_and_is_not_created(command: str, run: Run, data: Path) -> None:
    """Commands that read, revoke or erase need an existing log. With a new, empty log they would appear to succeed."""
    said = run(*command.split())
    assert (said.code, said.out) == (1, "")
    assert f"there is no mnemolog.db in {data}; specify the data folder with --data" in said.err
    assert not data.exists()


def test_help_and_version_exit_with_0(run: Run) -> None:
    assert run("--version").out.startswith("mnemolog ")
    for command in ((), ("clients",), ("clients", "create"), ("log", "show"), ("serve",)):
        said = run(*command, "--help")
        assert (said.code, said.err) == (0, "")
        assert said.out.startswith("usage: mnemolog")


def test_config_show_prints_the_effective_settings(run: Run, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_PORT", "1234")
    told = made(run("config", "show", "--json"))
    assert (told["port"], told["data"]) == (1234, str(data))
    assert "MNEMOLOG_PORT" in run("config", "show").out
    assert not data.exists()


def test_a_command_warns_when_a_setting_makes_it_use_kafka_instead_of_its_folder(run, monkeypatch, tmp_path):
    assert run("tokens", "create").code == 0
    assert "uses Kafka" not in run("config", "show").err
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "kafka")
    monkeypatch.setenv("MNEMOLOG_KAFKA", "127.0.0.1:9092")  # The command never connects to Kafka.
    monkeypatch.setenv("MNEMOLOG_REDIS", "redis://127.0.0.1:6379")
    assert "uses Kafka because of MNEMOLOG_RUNTIME; to use the data in" in run("config", "show").err
    for runtime in ("kafka", "embedded"):
        assert "uses Kafka" not in run("config", "show", "--runtime", runtime).err
    assert "uses Kafka" not in run("config", "show", where=tmp_path / "gateway").err
