"""The output, effects and errors of `mnemolog projections status|rebuild` on both runtimes."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mnemolog.cli.main import main
from mnemolog.process import pool
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.server.data_folder import FolderFiles, SequencingLock
from tests.support.brokers import Kafka
from tests.support.killing.processes import TIMEOUT, Deployment
from tests.support.redis_servers import RedisServer
from tests.support.redis_stores import forged
from tests.support.waiting import until

pytestmark = pytest.mark.system


def run(*arguments: str) -> tuple[int, str]:
    """Run `mnemolog …`, and return its exit code and output."""
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed), contextlib.redirect_stderr(printed):
        code = main(arguments)
    return code, printed.getvalue()


def told(*arguments: str) -> Any:
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        assert main([*arguments, "--json"]) == 0
    return json.loads(printed.getvalue())


@pytest.fixture
def deployment(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Deployment]:
    """Run a sequencer and a projector, and set the variables for their servers."""
    redis = RedisServer()
    found = Deployment(kafka, redis, tmp_path, ("sequencer", "projector"))
    for name, value in found.environment.items():
        monkeypatch.setenv(name, value)
    nodes = [found.nodes[0], found.nodes[2]]
    for node in nodes:
        node.start()
    until(lambda: all(node.partitions() == dict.fromkeys(range(4), "works") for node in nodes))
    yield found
    for node in nodes:
        node.stop()
    redis.remove()


def test_redis_views_are_rebuilt_alongside_the_live_version(
    deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the live views were edited by hand, a rebuild is only activated with `--accept`, for any number of jobs."""
    names = {told("clients", "create", "--tenant", f"tenant {n}")["id"] for n in range(8)}
    status = told("projections", "status")
    assert status["live"] == "1"
    assert [one["partition"] for one in status["partitions"]] == [0, 1, 2, 3]
    until(lambda: not any(one["behind"] for one in told("projections", "status")["partitions"]), timeout=TIMEOUT)
    code, printed = run("projections", "rebuild")
    assert code == 0, printed
    assert "version 2 is live" in printed
    assert told("projections", "status")["live"] == "2"
    assert {one["id"] for one in told("clients", "list")} == names
    monkeypatch.setattr(pool, "SHARED_FROM", 1)
    asyncio.run(_change_rows(deployment))
    code, printed = run("projections", "rebuild", "--jobs", "2")
    assert code == 1
    filled = {one["partition"] for one in told("projections", "status")["partitions"] if one["end"]}
    assert len(filled) > 1
    assert {number for number in range(4) if f"fill partition {number}: " in printed} == filled
    assert "version 3 differs from the live one: row " in printed
    assert told("projections", "status")["live"] == "2"
    assert run("projections", "rebuild", "--accept", "--jobs", "2")[0] == 0
    assert {one["id"] for one in told("clients", "list")} == names


async def _change_rows(deployment: Deployment) -> None:
    """Change every row of the live version directly in Redis."""
    client = connect(deployment.redis.url)
    keys = [key async for key in client.scan_iter(match=f"{deployment.app}:v*:2:*}}:r:*")]
    assert keys
    for key in keys:
        await client.set(key, forged(await client.get(key), changed=1))
    await RedisTransport(client).close()


def test_views_of_a_folder_are_rebuilt_in_place(tmp_path: Path) -> None:
    """The rebuild is refused while a server is running."""
    where = ("--data", str(tmp_path / "data"))
    name = told("clients", "create", "--tenant", "t", *where)["id"]
    code, printed = run("projections", "rebuild", *where)
    assert code == 0, printed
    assert [one["id"] for one in told("clients", "list", *where)] == [name]
    (standing,) = told("projections", "status", *where)["partitions"]
    assert standing["checkpoint"] == standing["end"] > 0
    with SequencingLock(FolderFiles(tmp_path / "data")):
        code, printed = run("projections", "rebuild", *where)
    assert code == 1
    assert "another mnemolog server is running" in printed
