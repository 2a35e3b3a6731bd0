"""A fake model and payment service for the TypeScript example agent, which they kill in the middle of a request."""

import json
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.support import models
from tests.support.turns import call_tool


def install_typescript_program(name, code):
    """Write a program into the working folder, beside links to its packages, and check its types."""
    modules = Path("node_modules")
    modules.mkdir()
    packages = {"TEST_KAFKAJS": ["kafkajs"], "TEST_TYPESCRIPT": ["openai", "typescript", "@types"]}
    for variable, names in packages.items():
        for package in names:
            (modules / package).symlink_to(Path(os.environ[variable]) / "node_modules" / package)

    Path(name).write_text(code)
    options = ["--strict", "--noEmit", "--skipLibCheck", "--module", "nodenext", "--target", "es2022"]
    command = ["node", "node_modules/typescript/bin/tsc", *options, name]
    subprocess.run(command, check=True)


class RefundDesk:
    def __init__(self, url):
        self.variables = {"OPENAI_BASE_URL": url, "OPENAI_API_KEY": "unused", "MODEL": "any"}
        self.variables["PAYMENTS_URL"] = f"{url}/chat/completions"  # The fake server handles only this path.
        self.agent = None
        self.kills_at = None
        self.requests = []
        self.payments = {}
        """The order that was refunded under each idempotency key."""

    def answer(self, request):
        if "order" in request.body:
            self.payments[request.headers["idempotency-key"]] = request.body["order"]
            step, response = "payment", "paid"
        elif "paid" in json.dumps(request.body["messages"]):
            step, response = "second request", format_reply({"role": "assistant", "content": "Order 7 is refunded."})
        else:
            call = call_tool(f"call-{len(self.requests)}", order=7)
            call["tool_calls"][0]["function"]["name"] = "refund"
            step, response = "first request", format_reply(call)

        self.requests.append(step)
        if step == self.kills_at:
            self.agent.kill()
        else:
            models.written(request, 200, response.encode(), **{"content-type": "application/json"})


def format_reply(message):
    finish_reason = "tool_calls" if "tool_calls" in message else "stop"
    return json.dumps({"object": "chat.completion", "choices": [{"message": message, "finish_reason": finish_reason}]})


@contextmanager
def serve_refund_desk():
    with models.serving() as model:
        desk = RefundDesk(model.url)
        model.says = desk.answer
        yield desk
