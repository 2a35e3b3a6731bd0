"""The adapters store their filter, so that a filtered context keeps an answer whose sources have been erased."""

import asyncio

import pytest

pytest.importorskip("agents", reason="pip install '.[openai-agents]'")
pytest.importorskip("langchain", reason="pip install '.[langchain]'")

from agents import Agent, RunConfig, Runner, testing
from langchain.agents import create_agent

from mnemolog import Memory
from mnemolog.integrations.langchain import MnemologMiddleware
from mnemolog.integrations.openai_agents import MnemologSession
from tests.support.langchain_model import ScriptedModel

pytestmark = pytest.mark.unit
PUBLIC = {"private": {"$ne": True}}
QUESTION, ANSWER = "How long do I boil an egg?", "Boil the egg briefly."


def ask_openai_agents(memory, **options):
    session = MnemologSession("chat", user="ann", memory=memory)
    agent = Agent(name="cook", model=testing.ScriptedModel([[testing.assistant_message(ANSWER)]]))
    config = session.recall(RunConfig(tracing_disabled=True), **options)
    asyncio.run(Runner.run(agent, QUESTION, session=session, run_config=config))


def ask_langchain(memory, **options):
    middleware = MnemologMiddleware(memory, user="ann", **options)
    agent = create_agent(ScriptedModel(replies=[ANSWER]), middleware=[middleware])
    agent.invoke({"messages": [("user", QUESTION)]}, {"configurable": {"thread_id": "chat"}})


@pytest.mark.parametrize("ask", [ask_openai_agents, ask_langchain])
@pytest.mark.parametrize("where", [PUBLIC, None])
def test_only_a_filtered_runs_answer_outlasts_its_sources_in_a_filtered_context(monkeypatch, ask, where):
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    with Memory(":memory:", model="hashing") as memory:
        source = memory.add("Allergic to walnuts.", user="ann", pinned=True)
        ask(memory, where=where)
        memory.delete(source.id)
        assert (ANSWER in memory.context(QUESTION, user="ann", where=PUBLIC).text) is (where is not None)
