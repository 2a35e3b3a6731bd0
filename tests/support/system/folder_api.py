"""Call a server on a folder over HTTP."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import Any, NamedTuple

from mnemolog.process.server_process import ServerProcess, run_json

INVOKER = {"agentID": "agent", "invokerID": "ann"}


class Answer(NamedTuple):
    status: int
    body: Any


class Api:
    """A client of `/v1`."""

    def __init__(self, url: str, token: str) -> None:
        self.url, self.token = url, token

    def __call__(self, method: str, path: str, body: Any = None) -> Answer:
        """Send a request."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}{path}", data, headers, method=method)  # noqa: S310 -- our own
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:  # noqa: S310 -- our own
                return Answer(answer.status, json.loads(answer.read() or b"null"))
        except urllib.error.HTTPError as error:
            return Answer(error.code, json.loads(error.read()))

    def add(self, number: int) -> Answer:
        return self("POST", "/v1/memories", {**INVOKER, "content": f"memory {number} " + "of some length " * 150})

    def listed(self) -> list[int]:
        answer = self("GET", "/v1/memories?$top=1000")
        assert answer.status == 200, answer
        return [int(row["content"].split()[1]) for row in answer.body["value"]]

    def ready(self) -> Answer:
        """Request the readiness endpoint."""
        return self("GET", "/health/ready")


def api_of(server: ServerProcess) -> Api:
    """Create credentials in the running server's folder, and return a client that uses them."""
    made = run_json("clients", "create", "--tenant", "acme", "--data", str(server.data))
    form = f"grant_type=client_credentials&client_id={made['id']}&client_secret={made['secret']}"
    with urllib.request.urlopen(f"{server.url}/oauth/token", form.encode(), timeout=20) as answer:  # noqa: S310 -- ours
        return Api(server.url, json.loads(answer.read())["access_token"])
