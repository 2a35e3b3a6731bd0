"""`mnemolog clients` and `tokens` print stable JSON, and show each secret only once."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from mnemolog.domain.aggregates.access import CreateToken, NewToken, NewTokenTarget
from mnemolog.domain.values.errors import FolderInUse, Unavailable
from mnemolog.folder.command_queue import CommandQueue
from mnemolog.folder.sharing.command_guest import CommandGuest
from tests.support.command_line import Run, begin, bring, facts, made

pytestmark = pytest.mark.unit


def test_a_client_is_printed_once_as_json(run: Run, data: Path) -> None:
    client = made(run("clients", "create", "--tenant", "acme", "--id", "sb", "--json"))
    assert client.keys() == {"id", "secret", "tenant"}
    assert (client["id"], client["tenant"]) == ("sb", "acme")
    assert len(client["secret"]) >= 32
    stored = b"".join(path.read_bytes() for path in data.iterdir())
    assert client["secret"].encode() not in stored
    assert hashlib.sha256(client["secret"].encode()).hexdigest().encode() in stored
    assert {path.stat().st_mode & 0o077 for path in data.iterdir()} == {0}


def test_a_token_is_printed_once_as_json(run: Run) -> None:
    one, two = (made(run("tokens", "create", "--tenant", "acme", "--user", "ann", "--json")) for _ in range(2))
    assert one.keys() == {"id", "token", "tenant", "user"}
    assert (one["tenant"], one["user"]) == ("acme", "ann")
    assert (one["id"], one["token"]) != (two["id"], two["token"])
    assert one["token"] not in {two["token"], one["id"]}


@pytest.mark.parametrize(("kind", "field"), [("clients", "secret"), ("tokens", "token")])
def test_no_secret_begins_with_a_dash(kind: str, field: str, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """In URL-safe Base64, a first byte of 0xf8 is written as a dash."""
    monkeypatch.setattr("secrets.token_bytes", lambda size: b"\xf8" + os.urandom(size - 1))
    secret = made(run(kind, "create", "--tenant", "acme", "--json"))[field]
    assert (secret[0], len(secret)) == ("_", 43)


def test_guarantee_7_a_users_name_is_not_stored_with_their_token(run: Run, data: Path) -> None:
    """Credential records are never erased, so only the token itself contains the user's name."""
    one = made(run("tokens", "create", "--tenant", "acme", "--user", "zz-anna", "--json"))
    run("tokens", "create", "--tenant", "acme", "--user", "bob")
    (found,) = json.loads(run("tokens", "list", "--user", "zz-anna", "--json").out)
    assert (found["id"], found["user"]) == (one["id"], "zz-anna")
    assert "zz-anna" not in run("tokens", "list").out
    assert run("tokens", "revoke", one["id"]).code == 0
    assert all(b"zz-anna" not in path.read_bytes() for path in data.iterdir() if path.is_file())


@pytest.mark.parametrize("kind", ["clients", "tokens"])
def test_a_credential_can_be_given_an_expiry(kind: str, run: Run) -> None:
    for when in ("90d", "2999-01-01T00:00:00Z"):
        assert run(kind, "create", "--tenant", "acme", "--expires", when).code == 0
    assert "until 2999-01-01T00:00:00" in run(kind, "list").out
    for when in ("0d", "soon", "d", "2020-01-01T00:00:00Z"):
        refused = run(kind, "create", "--tenant", "acme", "--expires", when)
        assert (refused.code, "--expires" in refused.err) == (2, True)


def test_creating_a_client_succeeds_despite_a_backlog_of_pending_commands(run: Run, data: Path) -> None:
    """Pending commands are decided while the folder opens, so they do not count against the write timeout."""
    begin(data)
    for number in range(20):
        bring(
            data,
            CreateToken(target=NewTokenTarget(token=f"t-{number}", token_sha256=f"{number:064}"), parts=(NewToken(),)),
        )
    assert made(run("clients", "create", "--tenant", "acme", "--json"))["secret"]
    assert len(facts(data)) == 21


def test_creating_a_client_prints_a_line_with_the_sdk_variables(run: Run) -> None:
    said = run("clients", "create", "--tenant", "acme", "--identityzone", "prov", "--to", "http://m:1")
    secret = next(line.split()[1] for line in said.out.splitlines() if line.startswith("secret"))
    (line,) = (line for line in said.out.splitlines() if "_UAA=" in line)
    binding = json.loads(line.split("=", 1)[1].strip("'"))
    assert (binding["url"], binding["clientsecret"], binding["identityzone"]) == ("http://m:1", secret, "prov")


@pytest.mark.parametrize(
    ("kind", "options", "secret"), [("clients", (), "secret"), ("tokens", ("--user", "ann"), "token")]
)
def test_lists_never_show_secrets(kind: str, options: tuple[str, ...], secret: str, run: Run, data: Path) -> None:
    begin(data)
    assert run(kind, "list") == (0, "none yet\n", "")
    one = made(run(kind, "create", "--tenant", "acme", "--role", "auditor", "--json"))
    two = made(run(kind, "create", "--tenant", "globex", *options, "--json"))
    for shown in (run(kind, "list"), run(kind, "list", "--json")):
        assert (shown.code, shown.err) == (0, "")
        for row in (one, two):
            assert row["id"] in shown.out
            assert row[secret] not in shown.out
            assert hashlib.sha256(row[secret].encode()).hexdigest() not in shown.out
        assert "sha256" not in shown.out
    rows = json.loads(run(kind, "list", "--json").out)
    assert [(row["id"], row["tenant"], row["roles"]) for row in rows] == [
        (one["id"], "acme", ["auditor"]),
        (two["id"], "globex", []),
    ]
    assert made(run(kind, "revoke", one["id"], "--json")) == {"revoked": one["id"], "tenant": "acme"}
    assert [row["id"] for row in json.loads(run(kind, "list", "--json").out)] == [two["id"]]
    assert run(kind, "revoke", one["id"]).code == 1


def test_revoking_an_unknown_credential_fails(run: Run, data: Path) -> None:
    begin(data)
    said = run("clients", "revoke", "nobody")
    assert said == (1, "", "mnemolog: clients: id nobody was not found; check the id and --tenant\n")
    assert run("tokens", "revoke", "nobody").code == 1
    for tenant in ("acme", "globex"):
        run("clients", "create", "--tenant", tenant, "--id", "sb")
    assert "choose one with --tenant" in run("clients", "revoke", "sb").err
    assert run("clients", "revoke", "sb", "--tenant", "initech").code == 1
    assert made(run("clients", "revoke", "sb", "--tenant", "globex", "--json"))["tenant"] == "globex"
    assert [row["tenant"] for row in json.loads(run("clients", "list", "--json").out)] == ["acme"]


def test_a_duplicate_client_id_is_rejected(run: Run) -> None:
    first = made(run("clients", "create", "--tenant", "acme", "--id", "sb", "--json"))
    said = run("clients", "create", "--tenant", "acme", "--id", "sb")
    assert (said.code, said.out) == (1, "")
    assert said.err.startswith("mnemolog: ")
    assert first["secret"] not in said.err
    assert len(json.loads(run("clients", "list", "--json").out)) == 1


@pytest.mark.parametrize("kind", ["clients", "tokens"])
def test_a_secret_can_be_written_to_a_private_file(kind: str, run: Run, data: Path, tmp_path: Path) -> None:
    begin(data)
    file = tmp_path / "secret.json"
    assert run(kind, "create", "--tenant", "acme", "--out", str(file)).out == ""
    assert file.stat().st_mode & 0o777 == 0o600
    whole = file.read_text("utf-8")
    assert json.loads(whole)["tenant"] == "acme"
    again = run(kind, "create", "--tenant", "acme", "--out", str(file))
    assert (again.code != 0, "choose a new file" in again.err) == (True, True)
    assert file.read_text("utf-8") == whole
    assert len(json.loads(run(kind, "list", "--json").out)) == 1
    assert run(kind, "create", "--tenant", "a/b", "--out", str(tmp_path / "other")).code == 2
    assert not (tmp_path / "other").exists()


@pytest.mark.parametrize("kind", ["tokens", "clients"])
def test_after_a_timeout_the_message_gives_the_command_that_revokes_the_credential(kind, run, monkeypatch):
    submit = CommandQueue.submit

    async def lose_outcome(*arguments):
        await submit(*arguments)
        raise Unavailable

    with monkeypatch.context() as patch:
        patch.setattr(CommandQueue, "submit", lose_outcome)
        said = run(kind, "create", "--tenant", "acme corp")
    assert (said.code, said.out) == (1, "")
    assert "may exist" in said.err
    assert "Idempotency-Key" not in said.err

    assert run(*shlex.split(re.search(r"`mnemolog (\w+ revoke .*?)`", said.err)[1])).code == 0
    assert json.loads(run(kind, "list", "--json").out) == []


def test_a_token_may_also_exist_if_the_holder_of_the_folder_stops_answering(run, monkeypatch):
    monkeypatch.setattr(CommandGuest, "call", AsyncMock(side_effect=FolderInUse("it has not answered for 15 s")))
    said = run("tokens", "create", "--tenant", "acme")
    assert said.code == 1
    assert all(part in said.err for part in ("has not answered", "token may exist", "mnemolog tokens revoke"))
