"""A slow index costs a search only one timeout, despite the lenient fallback attempt."""

import pytest

from mnemolog.projections.qdrant_index.guard import QdrantGuard
from mnemolog.projections.vectors.freshness import Freshness

pytestmark = pytest.mark.unit


def test_a_search_fallback_does_not_incur_a_second_timeout(call, monkeypatch):
    call("memories.add", text="Is allergic to peanuts.", user="ann")
    call("memories.search", query="peanuts", user="ann")
    now, guard = 0.0, QdrantGuard(None, 50)

    async def answer_after(seconds):
        nonlocal now
        now += seconds

    async def poll_slow_index(*_):
        while True:
            await guard(10, answer_after)

    monkeypatch.setattr("mnemolog.projections.circuit_breaker.monotonic", lambda: now)
    monkeypatch.setattr(Freshness, "wait_until_fresh", poll_slow_index)
    found = call("memories.search", query="peanuts", user="ann")
    assert (len(found["items"]), found["missing"], now) == (1, 1, 50)
