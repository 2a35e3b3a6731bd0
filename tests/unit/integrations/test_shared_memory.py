"""An adapter can use the `Memory` that its program has open, and leaves it open."""

import asyncio
import inspect
from importlib import import_module

import pytest

from mnemolog import Memory

pytestmark = pytest.mark.unit


@pytest.fixture
def memory():
    """Open a temporary store, which an adapter could not open by a path."""
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.mark.parametrize(
    ("framework", "module", "name", "arguments"),
    [
        ("agents", "openai_agents", "MnemologSession", {"session_id": "monday", "user": "ann"}),
        ("anthropic", "anthropic", "MnemologMemoryTool", {"user": "ann"}),
        ("google.adk", "google_adk", "MnemologMemoryService", {}),
        ("langchain", "langchain", "MnemologMiddleware", {"user": "ann"}),
        ("langgraph", "langgraph", "MnemologStore", {"user_from": ["{user}"]}),
        ("strands", "strands", "MnemologMemoryStore", {"user": "ann"}),
    ],
)
def test_closing_an_adapter_leaves_the_memory_open(memory, framework, module, name, arguments):
    pytest.importorskip(framework)
    adapter = getattr(import_module(f"mnemolog.integrations.{module}"), name)(memory=memory, **arguments)
    if inspect.iscoroutine(closing := adapter.close()):
        asyncio.run(closing)
    assert memory.add("Ann likes tea.", user="ann").version == 1


def test_program_and_adapter_see_each_others_writes(memory):
    pytest.importorskip("agents")
    from mnemolog.integrations.openai_agents import MnemologSession

    talk = memory.conversation("monday", user="ann")
    talk.add("user", "Hello.")
    session = MnemologSession("monday", user="ann", memory=memory)
    asyncio.run(session.add_items([{"role": "assistant", "content": "Hello, Ann."}]))
    assert [message.text for message in talk.messages()] == ["Hello.", "Hello, Ann."]
    assert [item["content"] for item in asyncio.run(session.get_items())] == ["Hello.", "Hello, Ann."]
