"""Adapters, hooks and importers do not fail if they send an erased write again after days."""

import asyncio

import pytest

from mnemolog import Memory
from mnemolog.client.importer import import_items, read_exports
from mnemolog.hooks.state import HookState
from tests.support.clocks import pass_days
from tests.support.simulated_agents import OWNER, ClaudeCode

pytestmark = pytest.mark.unit


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_LINGER", "0")
    with Memory(tmp_path / "memory") as memory:
        yield memory


@pytest.fixture
def is_stored_again(memory, monkeypatch):
    def is_stored():
        return any("quokka" in str(memory.export(user="local")) for person in memory.people() if person.user == "local")

    def write_twice(write):
        write()
        assert is_stored()
        memory.forget(user="local", receipt=True)  # Waits for the eraser, which leaves the slot idle.
        pass_days(monkeypatch, 3)
        write()
        return is_stored()

    return write_twice


@pytest.mark.parametrize("as_conversations", [False, True])
def test_google_adk_does_not_store_an_erased_session_again(memory, is_stored_again, as_conversations):
    adapter = pytest.importorskip("mnemolog.integrations.google_adk")
    sessions = pytest.importorskip("google.adk.sessions")
    events = [
        {"id": role, "author": role, "content": {"role": role, "parts": [{"text": "A quokka."}]}}
        for role in ("user", "model")
    ]
    session = sessions.Session(id="chat", app_name="shop", user_id="local", events=events)
    service = adapter.MnemologMemoryService(memory, as_conversations=as_conversations)
    assert not is_stored_again(lambda: asyncio.run(service.add_session_to_memory(session)))


def test_langchain_does_not_store_an_erased_turn_again(memory, is_stored_again):
    adapter = pytest.importorskip("mnemolog.integrations.langchain")
    model = pytest.importorskip("langchain_core.language_models").FakeListChatModel(responses=["A quokka!"])
    middleware = adapter.MnemologMiddleware(memory, user="local")
    agent = pytest.importorskip("langchain.agents").create_agent(model, middleware=[middleware])
    state = {"messages": [{"role": "user", "content": "A quokka?", "id": "1"}]}
    assert not is_stored_again(lambda: agent.invoke(state, {"configurable": {"thread_id": "chat"}}))


def test_a_hook_does_not_store_an_erased_prompt_and_answer_again(is_stored_again, tmp_path):
    agent = ClaudeCode(tmp_path)
    agent.turn = "1"

    def take_turn():
        agent.block("A quokka?", during_turn=True)
        agent.stop("A quokka!")

    assert not is_stored_again(take_turn)


def test_an_interrupted_hook_does_not_store_an_erased_rule_again(memory, monkeypatch, tmp_path):
    agent = ClaudeCode(tmp_path)
    agent.interrupt("remember: never force push")
    with monkeypatch.context() as patch:
        patch.setattr(HookState, "save", lambda _: None)
        agent.stop()
    memory.delete(memory.list(**OWNER)[0].id)

    pass_days(monkeypatch, 3)
    agent.say("Go on.")
    assert not memory.list(**OWNER)


def test_importing_a_file_again_restores_its_erased_content(memory, is_stored_again, tmp_path):
    file = tmp_path / "notes.md"
    file.write_text("- I have a quokka.\n")
    assert is_stored_again(lambda: import_items(memory, read_exports([file]), user="local"))


def test_importing_a_person_again_restores_their_erased_data(memory, is_stored_again):
    memory.conversation("chat", user="ann").add("user", "A quokka.")
    export = memory.export(user="ann")
    assert is_stored_again(lambda: memory.import_person(export, user="local"))
