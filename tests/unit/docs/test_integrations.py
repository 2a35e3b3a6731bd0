"""The programs of `docs/connect/frameworks.md` run as printed, with the real frameworks and a scripted model."""

import asyncio
import json

import pytest

from mnemolog import Memory
from tests.support.examples import read_programs, run_program
from tests.support.web import served

pytestmark = pytest.mark.unit
OPENAI, LANGCHAIN, MANY_USERS, LANGGRAPH, ADK, ADK_WEB, STRANDS, CLAUDE, SHARING, RETIRING = read_programs(
    "connect/frameworks.md"
)


@pytest.fixture
def memory(tmp_path, monkeypatch):
    """Open the folder that the programs use."""
    monkeypatch.chdir(tmp_path)
    with Memory("./memory") as opened:
        yield opened


@pytest.fixture
def requests():
    """Return a list that records the requests of the vendor clients."""
    return []


@pytest.fixture
def replies(monkeypatch, requests):
    """Return the list of scripted replies for both vendor clients."""
    script = []

    def answer(request):
        requests.append(request.said())
        request.reply(json.dumps({"id": "1", "model": "any", **script.pop(0)}).encode())

    with served(answer) as url:
        for vendor in ("OPENAI", "ANTHROPIC"):
            monkeypatch.setenv(f"{vendor}_BASE_URL", url)
            monkeypatch.setenv(f"{vendor}_API_KEY", "unused")
        yield script


def test_a_stored_fact_is_found_by_its_meaning(memory, capsys):
    asyncio.run(run_program(LANGGRAPH)["store"].close())
    assert capsys.readouterr().out == "('memories', 'ann') Ann is vegetarian.\n"
    for program in (ADK, STRANDS):
        run_program(program)
        assert capsys.readouterr().out == "Ann likes tea.\n"
    assert len(memory.list(user="ann")) == 3


def test_a_store_item_appears_in_the_context_and_is_retired_on_deletion(memory, capsys):
    names = run_program(SHARING + RETIRING)
    asyncio.run(names["store"].close())
    names["memory"].close()
    assert capsys.readouterr().out == "True\n1\n"
    assert [entry.text for entry in memory.list(user="cy", retired=True)] == ["Cy rows."]


def test_the_adk_registry_creates_the_service_from_a_url():
    names = run_program(ADK_WEB)
    with served(lambda request: request.reply(b'{"items": [], "missing": 0}')) as url:
        service = names["get_service_registry"]().create_memory_service(url.replace("http", "mnemolog"))
        assert isinstance(service, names["MnemologMemoryService"])
        asyncio.run(service.close())


def test_with_openai_the_second_chat_recalls_the_first(memory, replies, requests, capsys):
    pytest.importorskip("agents").set_tracing_disabled(True)
    for answer in ("Noted.", "To Oslo."):
        text = {"type": "output_text", "text": answer, "annotations": []}
        message = {"type": "message", "id": answer, "role": "assistant", "status": "completed", "content": [text]}
        replies.append({"output": [message]})
    run_program(OPENAI)
    assert capsys.readouterr().out == "Noted.\nTo Oslo.\n"
    assert "Send my orders to Oslo." in json.loads(requests[1])["input"][-1]["content"]
    assert_monday_was_given(memory)


def test_with_langchain_the_second_chat_recalls_the_first(memory, monkeypatch, capsys):
    pytest.importorskip("langchain")
    from tests.support.langchain_model import ScriptedModel

    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    model = ScriptedModel(replies=["Noted.", "To Oslo.", "Hello."])
    monkeypatch.setattr("langchain.agents.factory.init_chat_model", lambda _name: model)
    names = run_program(LANGCHAIN + MANY_USERS)
    for middleware in ("middleware", "shared"):
        asyncio.run(names[middleware].close())
    assert [chat.user for chat in memory.conversations(user="bob")] == ["bob"]
    assert capsys.readouterr().out == "Noted.\nTo Oslo.\n"
    assert_monday_was_given(memory)


def assert_monday_was_given(memory):
    told = memory.conversation("monday", user="ann").messages()[0]
    assert [answer.text for answer in memory.answers(told.id)] == ["To Oslo."]


def test_the_claude_tool_runner_example_writes_a_memory_file(memory, replies, capsys):
    create = {"command": "create", "path": "/memories/tea.md", "file_text": "Likes tea."}
    call = {"type": "tool_use", "id": "t", "name": "memory", "input": create}
    for reason, block in (("tool_use", call), ("end_turn", {"type": "text", "text": "Noted."})):
        replies.append({"type": "message", "role": "assistant", "stop_reason": reason, "content": [block], "usage": {}})
    run_program(CLAUDE)["memory"].close()
    assert "Noted." in capsys.readouterr().out
    assert [(entry.key, entry.text) for entry in memory.list(user="ann")] == [("/memories/tea.md", "Likes tea.")]
