"""Fixtures: one folder per test file, and a conversation for the sync and async clients."""

import asyncio

import pytest

from mnemolog import AsyncMemory, Memory
from tests.support.desk import Desk


@pytest.fixture(scope="module")
def clients(tmp_path_factory):
    folder = tmp_path_factory.mktemp("running") / "memory"
    with Memory(folder, model="hashing") as memory:
        async_memory = AsyncMemory(folder, model="hashing")
        yield memory, async_memory
        asyncio.run(async_memory.close())


@pytest.fixture(params=["sync", "async"])
def desk(request, clients, tenant):
    return Desk(clients[0], clients[1] if request.param == "async" else None, tenant)
