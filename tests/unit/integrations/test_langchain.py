"""LangChain agents with the middleware, checked through the requests that a scripted model receives."""

import asyncio
from dataclasses import dataclass

import pytest

pytest.importorskip("langchain", reason="pip install '.[langchain]'")

from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware, PIIMiddleware
from langchain_core.messages import AIMessage, HumanMessage, SystemMessage, ToolMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import Command

from mnemolog import Memory
from mnemolog.client import Invalid
from mnemolog.integrations.langchain import MnemologMiddleware
from tests.support.langchain_model import ScriptedModel, call_track, track
from tests.support.taking_back import take_back

pytestmark = pytest.mark.unit
FACT = "My parcel goes to the office in Oslo."
QUESTION = "Which office does my parcel go to?"


def ask(agent, text, thread, **options):
    return agent.invoke({"messages": [("user", text)]}, {"configurable": {"thread_id": thread}}, **options)


def list_texts(memory, thread, user="ann"):
    return [message.text for message in memory.conversation(thread, user=user).messages()]


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    with Memory(tmp_path) as opened:
        yield opened


@pytest.fixture
def middleware(memory, tmp_path):
    made = MnemologMiddleware(tmp_path, user="ann")
    yield made
    asyncio.run(made.close())


@pytest.mark.parametrize("is_async", [False, True])
def test_a_second_chat_recalls_the_first(memory, middleware, is_async):
    model, saver = ScriptedModel(replies=["Noted.", call_track, "It is on its way."]), InMemorySaver()
    agent = create_agent(model, [track], system_prompt="Be brief.", middleware=[middleware], checkpointer=saver)
    for thread, text in (("one", FACT), ("two", QUESTION)):
        arguments = {"messages": [("user", text)]}, {"configurable": {"thread_id": thread}}
        result = asyncio.run(agent.ainvoke(*arguments)) if is_async else agent.invoke(*arguments)
    assert set(result) == {"messages"}
    assert model.requests[0][0].text == "Be brief."
    for system, question, *_ in model.requests[1:]:
        assert system.text == "Be brief."
        context, own_words = question.text.split("\n\n")
        assert (FACT in context, QUESTION in context, own_words) == (True, False, QUESTION)
    assert list_texts(memory, "two") == [QUESTION, "", "in transit", "It is on its way."]
    told = memory.conversation("one", user="ann").messages()[0]
    assert [answer.text for answer in memory.answers(told.id)] == ["", "It is on its way."]
    assert "Oslo" not in repr(list(saver.list({"configurable": {"thread_id": "two"}})))


def test_one_agent_keeps_its_users_data_separate(memory, tmp_path):
    @dataclass
    class Caller:
        name: str

    model = ScriptedModel(replies=["Noted.", "No idea.", "Oslo."])
    middleware = MnemologMiddleware(tmp_path, user=lambda runtime: runtime.context.name)
    agent = create_agent(model, middleware=[middleware], context_schema=Caller)
    for name, text in (("ann", FACT), ("bob", QUESTION), ("ann", QUESTION)):
        agent.invoke({"messages": [("user", text)]}, context=Caller(name))
    asyncio.run(middleware.close())
    assert ["Oslo" in repr(request) for request in model.requests[1:]] == [False, True]
    assert len(memory.conversations(user="ann")) == 2


def test_an_interrupted_or_failed_run_stores_its_turn_once(memory, middleware):
    model = ScriptedModel(replies=[lambda: 1 / 0, call_track, "Soon."])
    approval = HumanInTheLoopMiddleware({"track": True})
    agent = create_agent(model, [track], middleware=[middleware, approval], checkpointer=InMemorySaver())
    config = {"configurable": {"thread_id": "one"}}
    with pytest.raises(ZeroDivisionError):
        ask(agent, QUESTION, "one")
    assert "__interrupt__" in agent.invoke(None, config)
    assert list_texts(memory, "one") == [QUESTION]
    agent.invoke(Command(resume={"decisions": [{"type": "approve"}]}), config)
    assert list_texts(memory, "one") == [QUESTION, "", "in transit", "Soon."]


def test_what_other_middleware_redacts_is_not_stored(memory, middleware):
    model = ScriptedModel(replies=["I wrote to ann@example.com."])
    agent = create_agent(model, middleware=[middleware, PIIMiddleware("email", apply_to_output=True)])
    ask(agent, "Write to ann@example.com.", "one")
    assert list_texts(memory, "one") == ["Write to [REDACTED_EMAIL].", "I wrote to [REDACTED_EMAIL]."]


def test_an_answer_does_not_recreate_a_user_who_was_erased_mid_run(memory, middleware):
    model = ScriptedModel(replies=[lambda: memory.forget(user="ann") and "Oslo, then."])
    assert ask(create_agent(model, middleware=[middleware]), FACT, "one")["messages"][-1].text == "Oslo, then."
    assert memory.people() == []


def test_a_misspelled_option_is_refused_at_once(tmp_path):
    with pytest.raises(TypeError, match="valid options are budget"):
        MnemologMiddleware(tmp_path, user="ann", tokens=10)
    with pytest.raises(Invalid, match="unknown time zone 'Seoul'"):
        MnemologMiddleware(tmp_path, user="ann", timezone="Seoul")


@pytest.mark.parametrize(("way", "is_withdrawn"), [("undo", True), ("erasure", True), ("neither", False)])
def test_an_answer_does_not_restore_data_that_was_undone_or_erased_mid_run(memory, middleware, way, is_withdrawn):
    told = memory.conversation("earlier", user="ann").add("user", FACT)

    def reply():
        take_back(memory, told, way)
        return "To Oslo."

    model = ScriptedModel(replies=[reply, "No idea."])
    agent = create_agent(model, middleware=[middleware])
    ask(agent, QUESTION, "one")
    ask(agent, QUESTION, "two")
    assert memory.conversation("one", user="ann").messages()[-1].withdrawn is is_withdrawn
    assert ("Oslo" not in repr(model.requests[-1])) is is_withdrawn


def test_an_agent_can_use_the_programs_open_memory_client(memory):
    memory.add(FACT, user="ann")
    model = ScriptedModel(replies=["To Oslo."])
    agent = create_agent(model, middleware=[MnemologMiddleware(memory, user="ann")])
    agent.invoke({"messages": [("user", QUESTION)]}, {"configurable": {"thread_id": "one"}})
    assert FACT in model.requests[0][0].text
    assert list_texts(memory, "one") == [QUESTION, "To Oslo."]


def test_a_memory_argument_of_another_type_is_rejected():
    with pytest.raises(Invalid, match="a dict is not a folder or a URL"):
        MnemologMiddleware({"path": "./memory"}, user="ann")


def test_langchains_own_messages_can_be_stored(memory):
    talk = memory.conversation("chat", user="ann")
    talk.add_many([SystemMessage("Be brief."), HumanMessage(FACT), call_track(), ToolMessage("Gone", tool_call_id="c")])
    talk.begin_turn(QUESTION).finish(AIMessage([{"type": "text", "text": "To Oslo."}], id="1"))
    messages = talk.messages()
    assert [message.role for message in messages] == ["system", "user", "assistant", "tool", "user", "assistant"]
    assert [message.text for message in messages] == ["Be brief.", FACT, "", "Gone", QUESTION, "To Oslo."]
    assert messages[2].metadata["tool_calls"][0]["name"] == "track"
