"""Tests for the Qdrant server client."""

import asyncio
import gc
import weakref

import httpx
import pytest

from mnemolog.projections.qdrant_index.client import Collection, connect, upsert

pytestmark = pytest.mark.unit


def test_a_request_is_freed_without_a_garbage_collection():
    requests = []

    def answer(request):
        requests.append(weakref.ref(request))
        return httpx.Response(200, json={"result": []})

    async def story():
        client = connect("http://127.0.0.1", transport=httpx.MockTransport(answer))
        await upsert(client, Collection("app", "model", 2), [])
        assert [request() for request in requests] == [None]
        await client.close()

    gc.disable()
    try:
        asyncio.run(story())
    finally:
        gc.enable()
