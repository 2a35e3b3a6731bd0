"""Tests for managing the retention policy through `Memory`, `AsyncMemory` and the CLI."""

import asyncio

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, NotAllowed, NotFound, RetentionPolicy
from mnemolog.client.requests import HttpAnswer
from mnemolog.client.retention import get_policy, preview_policy, set_policy
from tests.support.over_http import open_app

pytestmark = pytest.mark.unit


def test_none_keeps_data_forever_and_omitted_limits_stay_unchanged(tmp_path):
    async def change():
        async with AsyncMemory(tmp_path, model="hashing") as memory:
            await memory.add("Likes tea.", user="ann")
            assert (await memory.preview_retention(memory_days=0)).memories == 1
            assert await memory.set_retention(memory_days=None) == await memory.retention()

    with Memory(tmp_path, model="hashing") as memory:
        assert memory.retention() == RetentionPolicy(None, None, None, None)
        first = memory.set_retention(memory_days=365, message_days=30)
        asyncio.run(change())
        policy = memory.retention()
        assert (policy.memory_days, policy.message_days, policy.updated > first.updated) == (None, 30, True)
        for days in ({}, {"memory_days": -1}, {"memory_days": "30"}, {"memory_days": True}):
            with pytest.raises(Invalid, match="memory_days"):
                memory.set_retention(**days)
        assert memory.retention() == policy


def test_a_server_accepts_retention_requests_only_from_an_admin(tmp_path):
    def call(send, request):
        response = send(request.method, request.target, request.body)
        return request.result(HttpAnswer(response.status_code, response.content))

    with open_app(tmp_path) as app:
        admin, ann = app.connect("acme"), app.connect("acme", "ann")
        ann("POST", "/memories", {"text": "Likes tea."})
        policy = call(admin, set_policy(memory_days=0, message_days=..., usage_log_days=None))
        assert (policy.memory_days, call(ann, get_policy())) == (0, policy)
        assert [call(admin, preview_policy(memory_days=days)).memories for days in (..., None)] == [1, 0]
        with pytest.raises(NotAllowed, match="admin"):
            call(ann, set_policy(memory_days=None))


def test_the_command_line_shows_and_sets_the_policy(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setattr("os.umask", lambda _: 0)
    folder = ["--data", str(tmp_path / "memory")]
    assert main(["retention", "set", "--memory-days", "1", *folder]) == 1
    assert not (tmp_path / "memory").exists()
    Memory(tmp_path / "memory").close()
    assert main(["retention", "set", *folder]) == 2
    assert main(["retention", "set", "--memory-days", "7", "--message-days", "30", *folder]) == 0
    assert main(["retention", "set", "--memory-days", "forever", *folder]) == 0
    capsys.readouterr()
    assert main(["retention", "show", *folder]) == 0
    assert capsys.readouterr().out.splitlines()[:2] == ["memories are kept forever", "messages are kept for 30 days"]
    assert main(["retention", "show", "--tenant", "locl", *folder]) == 0
    assert "there is no tenant 'locl'" in capsys.readouterr().err
    with Memory(tmp_path / "memory", tenant="locl") as memory, pytest.raises(NotFound, match="the tenant 'locl'"):
        memory.forget(user="ann")
