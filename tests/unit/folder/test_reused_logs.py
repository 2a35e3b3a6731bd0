"""A folder's log stays open between audit queries, and is still checked before each of them."""

import asyncio
import os
import sqlite3

import pytest

from mnemolog import Memory
from mnemolog.domain.values.errors import Corrupt
from mnemolog.folder.deployment import FolderDeployment
from mnemolog.server.data_folder import FolderFiles
from mnemolog.settings.settings import Settings

pytestmark = pytest.mark.unit


@pytest.fixture
def deployment(tmp_path):
    with Memory(tmp_path, model="hashing") as memory:
        memory.session("order", user="ann").add("paid", {"sum": 7})
    return FolderDeployment(Settings(data=tmp_path), FolderFiles(tmp_path))


async def borrow_log(deployment):
    async with deployment.log() as log:
        assert await log.end(0)
        return log


def test_a_log_is_reused_until_the_block_ends(deployment):
    with deployment.reuse_logs():
        log = asyncio.run(borrow_log(deployment))
        assert asyncio.run(borrow_log(deployment)) is log
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        asyncio.run(log.end(0))
    assert asyncio.run(borrow_log(deployment)) is not log


def test_a_reused_log_is_checked_for_truncation(deployment, tmp_path):
    with deployment.reuse_logs():
        asyncio.run(borrow_log(deployment))
        database = tmp_path / "mnemolog.db"
        os.truncate(database, database.stat().st_size - 100)
        with pytest.raises(Corrupt, match="truncated"):
            asyncio.run(borrow_log(deployment))
