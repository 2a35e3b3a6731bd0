"""Open the framework adapters and the MCP server for a story's user."""

from contextlib import suppress
from functools import cache
from types import SimpleNamespace

from langchain.agents import create_agent
from langchain.agents.middleware import wrap_model_call
from langchain_core.language_models.fake_chat_models import GenericFakeChatModel

from mnemolog.gateway.mcp import tools as mcp
from mnemolog.integrations.anthropic import MnemologMemoryTool
from mnemolog.integrations.google_adk import MnemologMemoryService
from mnemolog.integrations.langchain import MnemologMiddleware
from mnemolog.integrations.langgraph import MnemologStore
from mnemolog.integrations.openai_agents import MnemologSession
from mnemolog.integrations.strands import MnemologMemoryStore

NO_RECALL = {"where": {"no": "such"}, "include": ["memories"]}
"""Options that leave only a chat's own history in its prompt."""


class _Blocked(Exception):
    """Raised when a guardrail blocks a question, so that it is not stored."""


def open_session(story):
    return MnemologSession("session", user=story.user, agent=story.agent, memory=story.memory)


def call_claude_tool(story, **command):
    return MnemologMemoryTool(story.memory, user=story.user, agent=story.agent).call(command)


def list_langgraph_items(story):
    store = MnemologStore(story.memory, agent=story.agent, user_from=["{user}"])
    return [item.value for item in store.search((story.user,), limit=50)]


def search_adk(story):
    """Return only the user's own memories, because ADK and Strands include shared ones depending on their rank."""
    service = MnemologMemoryService(story.memory)
    found = story.store.wait(service.search_memory(app_name=story.agent, user_id=story.user, query=story.query))
    return [entry for entry in found.memories if not entry.custom_metadata.get("shared")]


def search_strands(story):
    store = MnemologMemoryStore(story.memory, user=story.user, agent=story.agent)
    return [entry for entry in story.store.wait(store.search(story.query)) if not entry.metadata.get("shared")]


def call_mcp(story, tool, **arguments):
    async def send(request):
        return story.memory.send(request)

    server, caller = _build_mcp_server()
    caller.connection = mcp.Connection(SimpleNamespace(send=send), story.user, story.agent)
    return story.store.wait(server.call_tool(tool, arguments))


@cache
def _build_mcp_server():
    caller = SimpleNamespace(connection=None)
    return mcp.server(lambda _: caller.connection), caller


def run_langchain(story, question, replies=(), tools=()):
    """Run an agent on the story's thread, and return its last prompt. Without replies, nothing is stored."""
    prompts = []

    @wrap_model_call
    def guard(request, handler):
        prompts.append([(message.content, getattr(message, "tool_calls", "")) for message in request.messages])
        if not replies:
            raise _Blocked
        return handler(request.override(tools=[]))  # The fake model cannot bind tools.

    middleware = MnemologMiddleware(story.memory, user=story.user, agent=story.agent, **NO_RECALL)
    agent = create_agent(GenericFakeChatModel(messages=iter(replies)), list(tools), middleware=[middleware, guard])
    with suppress(_Blocked):
        state = {"messages": [*story.thread, ("user", question)]}
        story.thread = agent.invoke(state, {"configurable": {"thread_id": "thread"}})["messages"]
    return prompts[-1]
