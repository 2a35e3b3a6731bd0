"""Run the example in `docs/connect/chat-proxy.md`, in which Vercel's AI SDK streams a reply and calls a tool."""

import os
import subprocess
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.process.server_process import ServerProcess, run_json
from tests.support.chat_model import serve_chat_model
from tests.support.examples import fill_in, read_programs
from tests.support.turns import call_tool, list_live_texts

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif("TEST_TYPESCRIPT" not in os.environ, reason="TEST_TYPESCRIPT names no folder with npm packages"),
]
WITH_TOOL = """
const { jsonSchema, stepCountIs, tool } = await import("ai");
const track = tool({ inputSchema: jsonSchema({ type: "object" }), execute: () => "ZX81" });
const options = { model, prompt: "Where is my order?", tools: { track }, stopWhen: stepCountIs(3) };
console.log("\\n" + (await streamText({ ...options, headers: { "Mnemolog-Conversation": "shop" } }).text));
"""
COMPILE_AND_RUN = "npx tsc --strict --skipLibCheck --module nodenext --target es2022 chat.mts && node chat.mjs"


def test_vercel_ai_sdk_streams_and_runs_a_tool_through_the_chat_proxy(tmp_path):
    (tmp_path / "node_modules").symlink_to(Path(os.environ["TEST_TYPESCRIPT"]) / "node_modules")
    with serve_chat_model() as model:
        model.script += ["She is Mia.", call_tool("c1", "Let me look."), "It is parcel ZX81."]
        settings = {"MNEMOLOG_MODEL": "hashing", "MNEMOLOG_CHAT_URL": model.url}
        server = ServerProcess(tmp_path / "data", environment=os.environ | settings)
        try:
            token = run_json("tokens", "create", "--data", str(server.wait_ready().data))["token"]
            (program,) = read_programs("connect/chat-proxy.md", "ts")
            (tmp_path / "chat.mts").write_text(fill_in(program, {"http://127.0.0.1:8080": server.url}) + WITH_TOOL)
            with Memory(server.url, token=token) as memory:
                memory.conversation("monday", user="ann").add("user", "My daughter is called Mia.")
                command, variables = ["/bin/sh", "-c", COMPILE_AND_RUN], os.environ | {"MNEMOLOG_TOKEN": token}
                done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
                assert done.stdout == "She is Mia.\nIt is parcel ZX81.\n", done.stderr
                stored = [list_live_texts(memory.conversation(name, user="ann")) for name in ("friday", "shop")]
        finally:
            server.stop()
    assert stored == [["What is my daughter called?", "She is Mia."], ["Where is my order?", "It is parcel ZX81."]]
    assert "My daughter is called Mia." in str(model.requests[0].body["messages"])
    assert model.messages[-1] == {"role": "tool", "tool_call_id": "c1", "content": "ZX81"}
