"""With the real model, recent messages do not change a running agent's context and are omitted from MCP contexts."""

import asyncio
from types import SimpleNamespace

import pytest

from mnemolog import Memory
from mnemolog.gateway.mcp import tools

pytestmark = pytest.mark.unit
DIET, SUM, RECIPE = "I'm vegan.", "What is 17 times 23?", "Give me a recipe for tonight"


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:") as opened:
        yield opened


@pytest.fixture
def user(memory, request):
    name = request.node.name
    memory.conversation("diet", user=name).add("user", DIET)
    memory.conversation("sum", user=name).begin_turn(SUM).finish("391.")
    memory.wait_indexed(user=name)
    return name


def chat_elsewhere(memory, user):
    memory.conversation("elsewhere", user=user).begin_turn("Name a river").finish("The Nile.")
    memory.wait_indexed(user=user)
    return "Rice."


def test_the_mcp_context_includes_statements_but_no_recent_messages(memory, user):
    async def send(request):
        return memory.send(request)

    server = tools.server(lambda _: tools.Connection(SimpleNamespace(send=send), user, "assistant"))
    result = str(asyncio.run(server.call_tool("context", {"query": RECIPE})))
    assert "vegan" in result
    assert SUM not in result


def test_another_chat_does_not_change_the_context_of_a_langchain_run(memory, user):
    agents = pytest.importorskip("langchain.agents")
    from langchain.agents.middleware import wrap_model_call
    from langchain_core.language_models.fake_chat_models import GenericFakeChatModel
    from langchain_core.messages import AIMessage

    from mnemolog.integrations.langchain import MnemologMiddleware

    questions = []

    def look_in_pantry() -> str:
        """List the food at home."""
        return chat_elsewhere(memory, user)

    @wrap_model_call
    def record(request, handler):
        questions.append(request.messages[0].text)
        return handler(request.override(tools=[]))  # The fake model cannot bind tools.

    steps = [AIMessage("Let me look.", tool_calls=[{"name": "look_in_pantry", "args": {}, "id": key}]) for key in "ab"]
    model = GenericFakeChatModel(messages=iter([*steps, "Risotto."]))
    agent = agents.create_agent(model, [look_in_pantry], middleware=[MnemologMiddleware(memory, user=user), record])
    agent.invoke({"messages": [("user", RECIPE)]}, {"configurable": {"thread_id": "run"}})

    assert "391" in questions[0]
    assert questions == [questions[0]] * 3


def test_another_chat_does_not_change_the_context_of_an_openai_run(memory, user):
    from tests.support.turn_drivers import openai_agents as driver  # Skips the test if the SDK is not installed.

    questions = []
    replies = iter([driver.CALL, driver.CALL, "Risotto."])

    def answer(request):
        _, items = request
        questions.append(items[0]["content"])
        return next(replies)

    tool = driver.function_tool(lambda: chat_elsewhere(memory, user), name_override="track")
    agent = driver.Agent(name="Cook", model=driver.ScriptedModel(SimpleNamespace(answer=answer)), tools=[tool])
    session = driver.MnemologSession("run", user=user, memory=memory)
    config = session.recall(driver.RunConfig(tracing_disabled=True))
    asyncio.run(driver.Runner.run(agent, RECIPE, session=session, run_config=config))

    assert memory.conversation("elsewhere", user=user).messages()
    assert "391" in questions[0]
    assert questions == [questions[0]] * 3
