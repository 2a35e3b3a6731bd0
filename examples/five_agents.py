"""Five agents, each built with another framework, share one memory of Ann; the log tells which of them said what.

    pip install '.[embedded,anthropic,google-adk,langgraph,openai-agents,strands]'
    mnemolog serve --data ./memory                      # in another terminal
    python examples/five_agents.py --data ./memory

Each agent has a token of its own that opens Ann's memories and nobody else's. No language model is asked: what each
agent learns is written here, and goes through the object that its framework would use.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import subprocess
import sys
from typing import Any

from agents.mcp import MCPServerStreamableHttp
from google.adk.memory.memory_entry import MemoryEntry
from google.genai import types

from mnemolog import AsyncMemory
from mnemolog.integrations.anthropic import AsyncMnemologMemoryTool
from mnemolog.integrations.google_adk import MnemologMemoryService
from mnemolog.integrations.langgraph import MnemologStore
from mnemolog.integrations.strands import MnemologMemoryStore

USER, AGENT = "ann", "assistant"


async def openai_agents(server: str, token: str) -> None:
    """Use the tools at the server's MCP endpoint: Agent(mcp_servers=[…])."""
    params: Any = {"url": f"{server}/mcp", "headers": {"Authorization": f"Bearer {token}"}}
    async with MCPServerStreamableHttp(params=params, client_session_timeout_seconds=60) as tools:
        await tools.call_tool("add_memory", {"text": "Ann is vegetarian.", "key": "diet"})


async def langgraph(server: str, token: str) -> None:
    """Use a store: builder.compile(store=…)."""
    store = MnemologStore(server, user_from=("{user}",), token=token, agent=AGENT)
    await store.aput((USER,), "home", {"text": "Ann lives in Oslo."})
    await store.close()


async def google_adk(server: str, token: str) -> None:
    """Use a memory service: Runner(memory_service=…)."""
    service = MnemologMemoryService(server, token=token, agent=AGENT)
    trip = MemoryEntry(content=types.Content(parts=[types.Part(text="Ann flies to Rome on Friday.")]))
    await service.add_memory(app_name="travel", user_id=USER, memories=[trip])
    await service.close()


async def strands(server: str, token: str) -> None:
    """Use a memory store: Agent(memory_manager=MemoryManager(stores=[…]))."""
    store = MnemologMemoryStore(server, token=token, user=USER)
    await store.add("Ann likes to sit at the window.")
    await store.close()


async def claude(server: str, token: str) -> None:
    """Use the memory tool: tool_runner(tools=[…]). This agent corrects the first agent's memory."""
    tool = AsyncMnemologMemoryTool(server, token=token, user=USER)
    await tool.call({"command": "create", "path": "/memories/flights.md", "file_text": "Ann flies without luggage."})
    await tool.close()
    async with AsyncMemory(server, token=token) as memory:
        await memory.add("Ann is vegan now.", user=USER, key="diet")


async def main(server: str, data: str) -> None:
    """Let each agent store something, search the shared memory, and show who wrote what."""
    names = {}
    for agent in (openai_agents, langgraph, google_adk, strands, claude):
        made = json.loads(mnemolog("tokens", "create", "--user", USER, "--json", "--data", data))
        names[made["id"]] = agent.__name__
        await agent(server, made["token"])

    async with AsyncMemory(server, token=made["token"]) as memory:
        print("What every agent finds for 'What should I book for her?':")
        for hit in await memory.search("What should I book for her?", user=USER):
            print(f"  {hit.text}")
        print("\nWho said it:")
        for entry in await memory.list(user=USER):
            for version in await memory.history(entry.id):
                print(f"  {names.get(version.actor.rpartition('/')[2], version.actor):14} {version.text}")

    print("\nThe same, from the log itself: mnemolog audit show")
    print(mnemolog("audit", "show", "--agent", AGENT, "--user", USER, "--data", data))


def mnemolog(*arguments: str) -> str:
    """Run an operator's command and return its output."""
    command = [sys.executable, "-m", "mnemolog.runtime.cli", *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout  # noqa: S603 -- our own command


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", default="http://127.0.0.1:8080", help="the server's address")
    parser.add_argument("--data", default="./memory", help="its data folder, where tokens are made")
    asked = parser.parse_args()
    asyncio.run(main(asked.server, asked.data))
