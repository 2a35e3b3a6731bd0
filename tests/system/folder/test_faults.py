"""A real server on a full, read-only or damaged disk, or with an incomplete vector folder.

Each fault gives a clear error or a clean recovery: either the acknowledged data survives or the server refuses to
start. The servers use the hashing embedder. `RLIMIT_FSIZE` simulates a full disk by making SQLite's writes fail, and
file permissions simulate a read-only one.
"""

from __future__ import annotations

import os
import random
import resource
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support.system.folder_api import INVOKER, Answer, Api, api_of
from tests.support.system.folder_checks import check_folder
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="limits of a running process are set by Linux's prlimit"),
]

COMMAND = [sys.executable, "-m", "mnemolog.runtime.cli", "serve", "--port", "0", "--data"]
MEMORIES = 40
PAGE = 4_096


class Kept(NamedTuple):
    """The data folder of a stopped server, and a valid token for it."""

    data: Path
    token: str


@pytest.fixture(scope="module", autouse=True)
def _hashing() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        yield


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Kept:
    """Fill a folder once."""
    server = ServerProcess(tmp_path_factory.mktemp("kept") / "data").wait_ready()
    api = api_of(server)
    for number in range(MEMORIES):
        assert api.add(number).status == 201
    assert server.stop() == 0
    return Kept(server.data, api.token)


@pytest.fixture
def data(kept: Kept, tmp_path: Path) -> Path:
    shutil.copytree(kept.data, tmp_path / "data")
    return tmp_path / "data"


def refused(data: Path, prefix: list[str] | None = None) -> str:
    """Check that a server refuses to start without a traceback, and return its error output."""
    command = [*(prefix or []), *COMMAND, str(data)]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1, done
    assert " serves " not in done.stdout
    assert "Traceback" not in done.stderr, done.stderr
    return done.stderr


# ---- full ------------------------------------------------------------------------------------------------------------


def test_guarantee_9_a_full_disk_is_reported_and_loses_nothing(tmp_path: Path) -> None:
    """Reads continue, `/health/ready` reports the problem, and writes resume once there is room."""
    server = ServerProcess(tmp_path / "data").wait_ready()
    try:
        api = api_of(server)
        acknowledged = [n for n in range(10) if api.add(n).status == 201]
        assert len(acknowledged) == 10
        _, hard = resource.prlimit(server.pid, resource.RLIMIT_FSIZE)
        grown = (server.data / "mnemolog.db-wal").stat().st_size
        resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (grown + 60_000, hard))
        tried = 10
        while (answer := api.add(tried)).status == 201:
            acknowledged.append(tried)
            tried += 1
            assert tried < 100, "the disk was never full"
        assert answer.status in {503, 504}, answer
        assert api.ready().status == 503
        assert "cannot be written" in str(api.ready().body)
        clear = api.add(1_000)
        assert clear.status == 503, clear
        assert "was refused: the data folder cannot be written" in str(clear.body), clear
        assert set(acknowledged) <= set(api.listed())
        resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (hard, hard))
        until(api.ready, accept=lambda said: said.status == 200)
        assert api.add(2_000).status == 201
        found = api.listed()
        assert set(acknowledged) | {2_000} <= set(found)
        assert 1_000 not in found
        assert len(found) == len(set(found))
        assert server.stop() == 0
    finally:
        server.kill()
    check_folder(server.data)


# ---- read-only -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("what", ["folder", "file"])
def test_read_only_disk_prevents_startup_with_a_helpful_error(data: Path, what: str) -> None:
    prefix: list[str] = []
    if os.geteuid() == 0:
        if shutil.which("setpriv") is None:
            pytest.skip("root ignores permissions, and there is no setpriv to take that from it")
        caps = "-dac_override,-dac_read_search"
        prefix = ["setpriv", f"--bounding-set={caps}", f"--inh-caps={caps}"]
    target = data if what == "folder" else data / "mnemolog.db"
    mode = target.stat().st_mode
    target.chmod(0o555 if what == "folder" else 0o444)
    try:
        said = refused(data, prefix)
    finally:
        target.chmod(mode)
    assert "cannot be written" in said
    assert "check its owner and free space" in said


# ---- damaged ---------------------------------------------------------------------------------------------------------


def cut_in_half(file: Path) -> None:
    os.truncate(file, file.stat().st_size // 2)


def cut_a_little(file: Path) -> None:
    """Remove part of the last page, which SQLite then reads as zeros."""
    os.truncate(file, file.stat().st_size - 100)


def overwrite_the_head(file: Path) -> None:
    """Overwrite the file's format header."""
    with file.open("r+b") as opened:
        opened.write(b"something else")


@pytest.mark.parametrize(
    "damage", [cut_in_half, cut_a_little, overwrite_the_head, lambda f: os.truncate(f, 0), Path.unlink],
    ids=["half", "tail", "head", "empty", "gone"],
)  # fmt: skip
def test_a_damaged_file_is_never_served(data: Path, damage: Callable[[Path], None]) -> None:
    """A truncated, overwritten, empty or missing file must not be mistaken for a new folder."""
    damage(data / "mnemolog.db")
    said = refused(data)
    assert "mnemolog.db cannot be read" in said
    assert "restore it from a backup" in said


@pytest.mark.parametrize("seed", range(2))
def test_damaged_pages_never_cause_silently_incomplete_results(data: Path, kept: Kept, seed: int) -> None:
    """Either the start fails, or each read returns all acknowledged data or an error."""
    dice = random.Random(seed)
    file = data / "mnemolog.db"
    with file.open("r+b") as opened:
        for _ in range(6):
            opened.seek(PAGE * dice.randrange(1, file.stat().st_size // PAGE))
            opened.write(dice.randbytes(PAGE))
    with (data.parent / "log").open("wb") as log:
        process = subprocess.Popen([*COMMAND, str(data)], stdout=subprocess.PIPE, stderr=log, text=True)
    with process:
        first = process.stdout.readline() if process.stdout else ""
        if " serves " in first:
            api = Api(first.split(" serves ")[1].split(" ")[0], kept.token)
            with suppress(OSError):  # the server may exit on its own
                answer = api("GET", "/v1/memories?$top=1000")
                assert answer.status in {401, 500, 503} or len(answer.body["value"]) == MEMORIES, answer
            process.terminate()
    said = (data.parent / "log").read_text()
    assert process.returncode == 0 or "restore it from a backup" in said or "damaged" in said, said


# ---- vectors ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("damage", [cut_in_half, lambda file: file.write_bytes(b"?" * 100), Path.unlink],
                         ids=["half", "other", "gone"])  # fmt: skip
def test_a_partly_damaged_vector_folder_is_refilled(data: Path, kept: Kept, damage: Callable[[Path], None]) -> None:
    """Every second file is truncated, overwritten or deleted."""
    files = sorted(path for path in (data / "vectors").rglob("*") if path.is_file() and path.stat().st_size)
    assert files
    for path in files[::2]:
        damage(path)
    server = ServerProcess(data).wait_ready()
    try:
        api = Api(server.url, kept.token)

        def found() -> Answer:
            wanted = {**INVOKER, "query": "memory of some length", "top": 50, "threshold": 0}
            return api("POST", "/v1/memories/search", wanted)

        answer = until(found, accept=lambda said: said.status == 200 and len(said.body["value"]) >= MEMORIES)
        assert answer.status == 200, answer
        assert len(api.listed()) == MEMORIES
        assert len(answer.body["value"]) == MEMORIES
    finally:
        server.stop()
