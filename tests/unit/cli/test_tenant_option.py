"""A folder with one tenant needs no `--tenant`."""

import pytest

from mnemolog import Memory

pytestmark = pytest.mark.unit


def test_commands_default_to_the_only_tenant_and_require_one_if_there_are_several(data, run):
    assert run("tokens", "create", "--tenant", "default").code == 0
    with Memory(data, model="hashing") as memory:
        memory.add("Ann likes tea.", user="ann")
        assert run("tokens", "create").code == 0
        assert "ann" in run("people", "list").out
        assert "ann" in run("people", "list", "--tenant", "default").out
        run("tokens", "create", "--tenant", "acme")
        refused = run("people", "erase", "ann")
        assert (refused.code, len(memory.list(user="ann"))) == (2, 1)
        assert "--tenant: acme, default" in refused.err


@pytest.mark.parametrize("command", ["clients create --json", "tokens create", "add tea"])
def test_a_command_that_creates_a_second_tenant_prints_a_notice(run, command, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    assert "second tenant" not in run("tokens", "create", "--tenant", "local").err
    assert "second tenant" not in run(*command.split(), "--tenant", "local").err
    notice = run(*command.split(), "--tenant", "acme").err
    assert "a second tenant, 'acme'" in notice
    assert "--tenant local" in notice
    assert "second tenant" not in run(*command.split(), "--tenant", "acme").err
