"""With only a token, an auditor can replay and a program can publish from the shell. No command repeats the token."""

import json

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main

pytestmark = pytest.mark.sdk
EVENT = {"specversion": "1.0", "id": "1", "source": "shop", "type": "events.add.v1"}


@pytest.fixture
def shell(capsys):
    def run(*arguments, code=0):
        assert main(list(arguments)) == code
        return capsys.readouterr()

    return run


@pytest.mark.parametrize("style", ["json", "fields", "table"])
def test_a_replay_through_a_server_prints_what_the_log_gives(server, tenant, shell, style, monkeypatch):
    with Memory(server.url, token=server.token(tenant, "ann")) as memory:
        order, chat = memory.session("order"), memory.conversation("shop")
        order.add("paid", {"cents": 5}, created="2020-01-01T00:00Z")
        pin = chat.add("user", "My PIN is 1234.")
        chat.add("user", "Send it home.")
        memory.add("Lives in Oslo.", key="home")
        order.add("sent")
        moment = order.update(0, body={"cents": 6}).updated.isoformat()
        chat.delete_message(pin.id)
        memory.add("Lives in Bergen.", key="home")
    monkeypatch.setattr("mnemolog.cli.audit.replay.read_by_a_person", lambda: style == "table")
    command = ["audit", "replay", "--user", "ann", "--as-of", moment, *(["--json"] if style == "json" else [])]

    auditor = server.operate("tokens", "create", "--tenant", tenant, "--role", "auditor")["token"]
    served = shell(*command, "--to", server.url, "--token", auditor).out
    assert ("Oslo" in served, "Bergen" in served, "1234" in served, pin.id in served) == (True, False, False, True)
    read = (lambda text: list(map(json.loads, text.splitlines()))) if style == "json" else str
    assert read(served) == read(server.run_command(*command, "--tenant", tenant))


def test_publish_sends_a_given_token_and_says_when_it_withholds_the_variable(
    server, tenant, shell, tmp_path, monkeypatch
):
    token, file = server.token(tenant, "ann"), tmp_path / "events.jsonl"
    file.write_text(json.dumps(EVENT | {"data": {"user": "ann", "session": "run", "type": "step"}}))
    monkeypatch.setenv("MNEMOLOG_TOKEN", token)
    command = ["publish", str(file), "--to", server.url]

    assert "MNEMOLOG_TOKEN was not sent" in shell(*command, code=1).err
    refused = "".join(shell(*command, "--token", "wombat", code=1))
    assert ("wombat" in refused, "was not sent" in refused) == (False, False)
    shell(*command, "--token", token)
    with Memory(server.url) as memory:
        assert [event.type for event in memory.events()] == ["step"]


def test_a_command_that_needs_no_token_does_not_repeat_it(shell, tmp_path, capsys):
    output = "".join(
        shell("clients", "create", "--to", "http://127.0.0.1:1", "--token", "wombat", "--data", str(tmp_path))
    )
    assert ("--token is ignored" in output, "wombat" in output) == (True, False)
    for words in (["--token", "wombat"], ["--token=wombat"]):
        with pytest.raises(SystemExit):
            main(["topics", "show", *words])
        assert "wombat" not in capsys.readouterr().err
