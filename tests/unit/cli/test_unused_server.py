"""A command warns if it uses a folder while MNEMOLOG_URL is set."""

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
WARNING = "ignores MNEMOLOG_URL"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("served")) as url:
        yield url


@pytest.fixture(autouse=True)
def _older_folder(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_URL", server)
    monkeypatch.setenv("MNEMOLOG_TOKEN", "any")
    (tmp_path / "in.jsonl").write_text('{"type": "memories.add.v1", "data": {"user": "dan", "text": "Rows."}}')
    with Memory(tmp_path / "mnemolog-data") as memory:
        memory.add("Likes tea.", user="ann")


@pytest.mark.parametrize(
    "command",
    ["publish in.jsonl", "people list", "audit show --user ann", "tokens list", "retention status", "backup copy"],
)
def test_the_unused_server_warning_names_the_folder(command, tmp_path, capsys):
    assert main(command.split()) == 0
    (warning,) = [line for line in capsys.readouterr().err.splitlines() if WARNING in line]
    assert str(tmp_path / "mnemolog-data") in warning
    assert ("--to" if "publish" in command else "MNEMOLOG_RUNTIME=kafka") in warning


def test_a_folder_from_the_environment_gets_the_warning_too(monkeypatch, capsys):
    """The warning matters because `mnemolog list` would use the server in the same environment."""
    monkeypatch.setenv("MNEMOLOG_DATA", "mnemolog-data")
    assert main(["people", "list"]) == 0
    assert WARNING in capsys.readouterr().err


@pytest.mark.parametrize(
    "command", ["list --user ann", "publish in.jsonl --to {}", "people list --data mnemolog-data", "config show"]
)
def test_a_command_with_an_explicit_or_expected_target_gets_no_warning(command, server, capsys):
    assert main(command.format(server).split()) == 0
    assert WARNING not in capsys.readouterr().err
