"""Run Claude Code or Codex against a scripted model, inside a sandbox's network namespace.

    python scripted_agents.py claude-code|codex PROGRAM ANSWER ARGUMENT…

The model replies ANSWER to everything. If the variable DELEGATED_TASK is set, it first hands that task to a subagent.
This prints the agent's output and the model's requests, as JSON.
"""

from __future__ import annotations

import fcntl
import json
import os
import socket
import struct
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PORT = 8799
"""A fixed port is safe, because nothing else listens in the network namespace."""
CALL_ID = "call_that_delegates"
_SUBAGENT_SECONDS = 300
_SET_FLAGS, _UP = 0x8914, 1
_CODEX_SETTINGS = f"""\
model = "scripted"
model_provider = "scripted"
check_for_update_on_startup = false
[analytics]
enabled = false
[model_providers.scripted]
name = "scripted"
base_url = "http://127.0.0.1:{PORT}/v1"
wire_api = "responses"
"""
_CLAUDE_VARIABLES = {
    "ANTHROPIC_BASE_URL": f"http://127.0.0.1:{PORT}",
    "ANTHROPIC_API_KEY": "made-up",
    "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
    "DISABLE_TELEMETRY": "1",
    "DISABLE_AUTOUPDATER": "1",
}


def start_loopback():
    """Bring up the namespace's loopback interface."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
    with socket.socket() as control:
        fcntl.ioctl(control, _SET_FLAGS, struct.pack("16sH22x", b"lo", _UP))


def _list_message_events(text, task=None):
    block, delta = {"type": "text", "text": ""}, {"type": "text_delta", "text": text}
    if task:
        arguments = {"description": "A task", "prompt": task, "subagent_type": "general-purpose"}
        block = {"type": "tool_use", "id": CALL_ID, "name": "Agent", "input": {}}
        delta = {"type": "input_json_delta", "partial_json": json.dumps(arguments)}
    usage = {"input_tokens": 1, "output_tokens": 1}
    message = {"id": f"msg_{os.urandom(8).hex()}", "type": "message", "role": "assistant", "model": "scripted"}
    return [
        {"type": "message_start", "message": {**message, "content": [], "usage": usage}},
        {"type": "content_block_start", "index": 0, "content_block": block},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "tool_use" if task else "end_turn"}, "usage": usage},
        {"type": "message_stop"},
    ]


def _list_response_events(text, task=None):
    content = [{"type": "output_text", "text": text}]
    item = {"id": f"msg_{os.urandom(8).hex()}", "type": "message", "role": "assistant", "content": content}
    if task:
        item = {"type": "function_call", "call_id": CALL_ID, "namespace": "multi_agent_v1", "name": "spawn_agent"}
        item["arguments"] = json.dumps({"message": task})
    return [
        {"type": "response.created", "response": {"id": "response"}},
        {"type": "response.output_item.done", "item": item},
        {"type": "response.completed", "response": {"id": "response"}},
    ]


def _start_model(answer):
    """Start the model, and return the list of its requests."""
    requests = []
    task = os.environ.get("DELEGATED_TASK")
    subagent_has_asked = threading.Event()

    def choose_task(request):
        """Return the task to delegate, if any. Delay the parent's answer, because its exit would end the subagent."""
        if task and CALL_ID in request:
            subagent_has_asked.wait(_SUBAGENT_SECONDS)
        elif task and task in request:
            subagent_has_asked.set()
        elif json.loads(request).get("tools"):
            return task
        return None

    class Model(BaseHTTPRequestHandler):
        def do_POST(self):
            requests.append(request := self.rfile.read(int(self.headers["content-length"])).decode())
            list_events = _list_response_events if "/responses" in self.path else _list_message_events
            events = list_events(answer, choose_task(request))
            self.send_response(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            self.wfile.write("".join(f"event: {e['type']}\ndata: {json.dumps(e)}\n\n" for e in events).encode())

    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Model).serve_forever, daemon=True).start()
    return requests


def _approve_hooks(codex):
    """Point Codex at the model, and approve its hooks as a person does with /hooks."""
    settings = Path.home() / ".codex/config.toml"
    if settings.exists():
        return
    settings.write_text(_CODEX_SETTINGS)
    messages = [
        {"id": 1, "method": "initialize", "params": {"clientInfo": {"name": "test", "version": "1"}}},
        {"method": "initialized"},
        {"id": 2, "method": "hooks/list", "params": {"cwds": [str(Path.cwd())]}},
    ]
    with subprocess.Popen([codex, "app-server"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        server.stdin.writelines(f"{json.dumps(message)}\n" for message in messages)
        server.stdin.flush()
        listed = next(reply for reply in map(json.loads, server.stdout) if reply.get("id") == 2)
    approvals = [
        f'[hooks.state.{json.dumps(hook["key"])}]\ntrusted_hash = "{hook["currentHash"]}"\n'
        for hook in listed["result"]["data"][0]["hooks"]
    ]
    settings.write_text(_CODEX_SETTINGS + "".join(approvals))


def main(kind, program, answer, *arguments):
    """Run the agent once."""
    start_loopback()
    requests = _start_model(answer)
    if kind == "codex":
        _approve_hooks(program)
    variables = os.environ | ({} if kind == "codex" else _CLAUDE_VARIABLES)
    done = subprocess.run(
        [program, *arguments], env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    json.dump({"code": done.returncode, "output": done.stdout + done.stderr, "requests": requests}, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
