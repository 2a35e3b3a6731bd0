"""In LangChain and the OpenAI Agents SDK, lookup results reach the model and `given`, but no saved state."""

import asyncio
import json
import uuid

import pytest

pytest.importorskip("agents", reason="pip install '.[openai-agents]'")
pytest.importorskip("langchain", reason="pip install '.[langchain]'")

import agents
from agents import testing
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from langchain_core.messages import AIMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import Command
from openai.types.responses import ResponseReasoningItem

from mnemolog import Memory
from mnemolog.domain.chat.look_ups import NOT_STORED, NOTHING_FOUND
from mnemolog.integrations.langchain import MnemologMiddleware
from mnemolog.integrations.openai_agents import MnemologSession, search_tool
from tests.support.langchain_model import ScriptedModel, track

pytestmark = pytest.mark.unit
FACT, QUESTION = "The daily medication is warfarin.", "Surgery on Monday."
LOOK_UP, TRACK = ("context", {"query": "daily medication"}), ("track", {})
PLAIN = agents.RunConfig(tracing_disabled=True)


class LangChainChat:
    """A chat that creates a new adapter per run. Running it without a question approves the pending `track` call."""

    def __init__(self, memory, user):
        self._memory, self._user, self._saver = memory, user, InMemorySaver()

    def run(self, question, *replies, **options):
        """Return the prompts."""
        model = ScriptedModel(replies=[reply if isinstance(reply, str) else self._call(*reply) for reply in replies])
        middleware = MnemologMiddleware(self._memory, user=self._user, search_tool=True, **options)
        approval = HumanInTheLoopMiddleware({"track": True})
        agent = create_agent(model, [track], middleware=[middleware, approval], checkpointer=self._saver)
        start = {"messages": [("user", question)]} if question else Command(resume={"decisions": [{"type": "approve"}]})
        agent.invoke(start, {"configurable": {"thread_id": "chat"}})
        self.saved = str([*self._saver.list(None)])
        return [*map(str, model.requests)]

    def _call(self, name, arguments):
        thinking = {"type": "thinking", "thinking": "So.", "signature": "c2lnbmVk"}
        return AIMessage([thinking], tool_calls=[{"name": name, "args": arguments, "id": uuid.uuid4().hex}])


class AgentsChat:
    """Like `LangChainChat`."""

    def __init__(self, memory, user):
        self._memory, self._user = memory, user

    def run(self, question, *replies, **options):
        model = testing.ScriptedModel([*map(self._make_output, replies)])
        tools = [search_tool, agents.function_tool(track, needs_approval=True)]
        asyncio.run(self._run(agents.Agent(name="Clinic", model=model, tools=tools), question, options))
        return [json.dumps(call.input) for call in model.calls]

    async def _run(self, agent, start, options):
        if start is None:
            start = await agents.RunState.from_string(agent, self._state)
            start.approve(*start.get_interruptions())
        session = MnemologSession("chat", user=self._user, memory=self._memory)
        result = await self._start(agent, start, session=session, run_config=session.recall(PLAIN, **options))
        self._state = result.to_state().to_string()
        self.saved = str([self._state, result.to_input_list(), await session.get_items()])

    async def _start(self, *arguments, **options):
        return await agents.Runner.run(*arguments, **options)

    def _make_output(self, reply):
        name = uuid.uuid4().hex
        if isinstance(reply, str):
            return [testing.assistant_message(reply, item_id=name)]
        thinking = ResponseReasoningItem(id=f"t{name}", type="reasoning", summary=[], encrypted_content="c2lnbmVk")
        return [thinking, testing.function_call(*reply, call_id=name)]


class StreamedAgentsChat(AgentsChat):
    async def _start(self, *arguments, **options):
        result = agents.Runner.run_streamed(*arguments, **options)
        async for _ in result.stream_events():
            pass
        return result


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        opened.conversation("spring", user="bob").add("user", "The daily medication is insulin.")
        yield opened


@pytest.fixture
def own(memory, tenant):
    return memory.for_user(tenant)


@pytest.fixture
def fact(own):
    return own.conversation("spring").add("user", FACT)


@pytest.fixture(params=[LangChainChat, AgentsChat, StreamedAgentsChat])
def chat(request, memory, tenant):
    return request.param(memory, tenant)


def test_lookup_results_reach_the_model_but_are_not_saved(chat, own, fact):
    prompts = chat.run(QUESTION, LOOK_UP, LOOK_UP, "Ask your doctor.")
    assert [prompt.count(FACT) for prompt in prompts] == [0, 1, 1]
    assert NOTHING_FOUND in prompts[2]
    assert "&lt;" not in prompts[2]

    messages = own.conversation("chat").messages()
    assert [source.id for source in messages[-1].given] == [fact.id]
    assert NOT_STORED in chat.saved
    assert "warfarin" not in str([chat.saved, messages, chat.run("Thanks.", "Bye.", budget=0)])


def test_an_erasure_removes_the_answer_that_repeats_a_lookup(chat, own, fact):
    chat.run(QUESTION, LOOK_UP, "Your daily medication is warfarin.")
    own.plan_erasure(about=fact.id).apply()
    assert "warfarin" not in str([chat.run("Are you sure?", LOOK_UP, "No."), own.export()])


@pytest.mark.parametrize("is_erased", [False, True])
def test_a_resumed_run_keeps_its_lookup_results_and_signed_thinking_unless_they_were_erased(chat, own, fact, is_erased):
    chat.run(QUESTION, LOOK_UP, TRACK)
    assert "warfarin" not in chat.saved
    if is_erased:
        own.conversation("spring").delete()

    (prompt,) = chat.run(None, "Your daily medication is warfarin.")
    assert (FACT in prompt, "c2lnbmVk" in prompt) == (not is_erased, not is_erased)
    assert own.conversation("chat").messages()[-1].withdrawn == is_erased


def test_the_model_cannot_override_the_user_or_the_filters(chat, fact):
    wider = ("context", {"query": "daily medication", "user": "bob", "until": "2999-01-01"})
    *_, prompt = chat.run(QUESTION, wider, ("context", {}), "Sorry.", until="2001-01-01", timezone="Asia/Seoul")
    assert "medication is" not in prompt
    assert "`query` is missing or invalid" in prompt


def test_an_agents_run_without_recall_raises_an_error_that_says_what_is_missing():
    model = testing.ScriptedModel([[testing.function_call(*LOOK_UP, call_id="1")]])
    agent = agents.Agent(name="Clinic", model=model, tools=[search_tool])
    with pytest.raises(agents.UserError, match=r"session\.recall\(\)"):
        asyncio.run(agents.Runner.run(agent, QUESTION, run_config=PLAIN))


def test_an_async_langchain_sub_agent_searches_within_its_callers_turn(memory, tenant, own, fact):
    def make_agent(name, arguments, *tools):
        model = ScriptedModel(
            replies=[AIMessage("", tool_calls=[{"name": name, "args": arguments, "id": name}]), "So."]
        )
        return model, create_agent(model, tools, middleware=[MnemologMiddleware(memory, user=tenant, search_tool=True)])

    async def consult() -> str:
        """Ask a specialist."""
        return (await specialist.ainvoke({"messages": [("user", "Check this.")]}))["messages"][-1].text

    model, specialist = make_agent(*LOOK_UP)
    _, agent = make_agent("consult", {}, consult)
    asyncio.run(agent.ainvoke({"messages": [("user", QUESTION)]}, {"configurable": {"thread_id": "chat"}}))
    assert FACT in model.requests[-1][-1].text
    assert "warfarin" not in str(own.conversation("chat").messages())
