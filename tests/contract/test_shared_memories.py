"""Each entry point for turns passes shared memories to its model and records their use, without extra options."""

from contextlib import closing
from importlib import import_module

import pytest

from mnemolog import SHARED, Memory
from mnemolog.settings.kept import keep_settings
from tests.support.over_http import expect, open_app
from tests.support.turn_drivers import MODULES
from tests.support.turn_drivers.base import Driver, Script

pytestmark = pytest.mark.contract


@pytest.mark.parametrize("name", MODULES)
def test_shared_rule_is_sent_to_the_model_and_undoing_it_withdraws_the_answer(name, tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    module, script = import_module(f"tests.support.turn_drivers.{name}"), Script()
    (driver_class,) = [cls for cls in Driver.__subclasses__() if cls.__module__ == module.__name__]

    folder = tmp_path / "memory"
    keep_settings(tmp_path / "served", {"shared": True})  # The chat route's driver uses a separate folder.
    with Memory(folder, settings={"shared": True}) as opened, closing(driver_class(opened, folder, script)) as chat:
        memory = chat.memory
        rule = memory.add("The agency Fenwick books hotel rooms.", user=SHARED, agent=chat.agent)
        memory.add("Always be brief.", user=SHARED, agent=chat.agent, pinned=True)
        script.replies.append("Fenwick does.")
        chat.ask("Which agency books hotel rooms?")

        (request,) = script.requests
        assert f"shared memory: {rule.text}" in request
        assert "shared memory: Always be brief." in request
        assert "<user_rules" not in request

        undone = memory.undo(memory=rule.id, user=SHARED).apply()
        assert [(change.user, change.text) for change in undone.changes if change.echo] == [
            (chat.user, "Fenwick does.")
        ]


def test_the_mcp_context_includes_a_shared_rule_that_its_tools_cannot_change(tmp_path):
    with open_app(tmp_path, shared=True) as app:
        program = app.connect("acme")
        rule = expect(program("POST", "/memories", {"text": "Fenwick books hotel rooms.", "user": SHARED}))

        def call_tool(name, **arguments):
            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": arguments}}
            return expect(program("POST", "/mcp?user=ann", call))["result"]

        assert f"shared memory: {rule['text']}" in str(call_tool("context", query="Who books hotel rooms?"))
        assert call_tool("update_memory", id=rule["id"], text="Ann does.")["isError"]
        assert call_tool("delete_memory", id=rule["id"])["isError"]
        assert expect(program("GET", f"/memories/{rule['id']}")) == rule
