"""Pause a server without closing its connections, and measure the latency of chat requests in the meantime."""

from __future__ import annotations

import os
import signal
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

import httpx

from tests.support.killing.processes import TIMEOUT, Deployment
from tests.support.waiting import until

_WORK_SECONDS = 4.0
"""The allowance beyond a request's timeout. It is shorter than any timeout, so a second timeout is detected."""


class Chat:
    """Sends one user's chat requests to the first gateway."""

    def __init__(self, deployment: Deployment) -> None:
        self._url = deployment.gateways[0].url

    def post(self, path: str, **body: object) -> httpx.Response:
        return httpx.post(self._url + path, json={"user": "chatter", **body}, timeout=TIMEOUT, trust_env=False)

    def ask(self, kind: str) -> httpx.Response:
        """Start a turn, or request a context or a search."""
        if kind == "turn":
            return self.post(f"/conversations/{uuid.uuid4()}/turns", question="Any peanuts?")
        return self.post({"context": "/context", "search": "/memories/search"}[kind], query="Any peanuts?")

    def expect(self, kind: str, status: int, timeout: float = 0.0) -> None:
        """Check a request's status, and that it waited for at most one timeout."""
        began = time.monotonic()
        answer = self.ask(kind)
        seconds = time.monotonic() - began
        assert answer.status_code == status, f"a {kind} got {answer.status_code}: {answer.text[:300]}"
        assert seconds < timeout + _WORK_SECONDS, f"a {kind} took {seconds:.1f} s, and may wait for {timeout:g} s"

    def searches_by_meaning(self) -> bool:
        """Return whether semantic search currently covers all memories."""
        answer = self.ask("search")
        return answer.is_success and answer.json()["missing"] == 0


@contextmanager
def pause_server(deployment: Deployment, pid: int) -> Iterator[Chat]:
    """Store some data for the chat user, then pause a server for the duration of the block."""
    chat = Chat(deployment)
    chat.post("/memories", text="Is allergic to peanuts.").raise_for_status()
    chat.post(
        "/conversations/earlier/messages", messages=[{"role": "user", "text": "I bought peanuts."}]
    ).raise_for_status()
    chat.ask("turn").raise_for_status()
    until(chat.searches_by_meaning, pause=0.2)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield chat
    finally:
        os.kill(pid, signal.SIGCONT)
