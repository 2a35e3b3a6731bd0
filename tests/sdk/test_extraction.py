"""Memories out of sessions, on both runtimes: a session comes due, a model of our own is asked, a search finds."""

from __future__ import annotations

import pytest

from mnemolog.client import Memory
from tests.support.sdk.wire import Http, bearer
from tests.support.waiting import until

pytestmark = pytest.mark.sdk


def test_a_session_that_is_due_becomes_memories(learning_server, language_model, tenant: str) -> None:
    """With the events that they come from; afterwards the session is done, and its history names who wrote."""
    strategy = {"type": "extract_memories", "trigger": {"eventCount": 2}}
    server, model = learning_server, language_model.reset()
    model.says = [("Ann likes tea.", [1])]
    token = server.token(tenant)
    with Http(f"{server.url}/api/v2/memory", bearer(token)) as http, Memory(server.url, token=token) as memory:
        space = http.post("/new/", {"customInstructions": "Note food only."}).json()["memorySpaceId"]
        made = http.post(f"/{space}/sessions/", {"participants": ["ann"], "lifecycleStrategies": [strategy]})
        session = f"/{space}/sessions/{made.json()['id']}"
        for text in ("Hello!", "I like tea."):
            event = {"body": {"content": text}, "emitter": {"type": "user", "id": "ann"}, "type": "message"}
            assert http.post(f"{session}/events/", event).status_code < 300
        until(lambda: bool(memory.list()))
        (found,) = memory.search("tea", user="ann")
        assert (found.text, found.user, found.metadata["events"]) == ("Ann likes tea.", "ann", [1])
        assert [version.actor for version in memory.history(found.id)] == ["operator/extraction"]
        until(lambda: http.get(f"/{space}/extractions/").json()["items"] == [])
    assert len(model.asked) == 1
