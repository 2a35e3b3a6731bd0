"""A server with nothing to do does nothing, and still hears at once of what other processes hand it."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from mnemolog.domain.aggregates.access import CreateToken, NewToken, NewTokenTarget
from mnemolog.domain.values.rules import Rules
from mnemolog.runtime.data_folder import Folder, SequencingLock
from mnemolog.runtime.embedded import log_loop
from mnemolog.runtime.embedded.file_watcher import LockWatch
from mnemolog.runtime.embedded.log_loop import LogLoop
from mnemolog.runtime.embedded.operator import LocalOperator
from mnemolog.runtime.settings.settings import Settings
from tests.waiting import until

pytestmark = pytest.mark.unit


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere the file is looked at")
def test_a_quiet_server_rests_until_an_operator_s_command_wakes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By itself it would look an hour later here."""
    monkeypatch.setattr(log_loop, "_QUIET", 3_600.0)
    folder, rounds = Folder(tmp_path), 0
    with SequencingLock(folder):
        core = LogLoop(folder, Rules())
        once = core._round

        async def counted(arrived: object) -> None:
            nonlocal rounds
            rounds += 1
            await once(arrived)  # type: ignore[arg-type]

        monkeypatch.setattr(core, "_round", counted)
        waits: list[float] = []
        take = core._inbox.take
        monkeypatch.setattr(core._inbox, "take", lambda seconds: (waits.append(seconds), take(seconds))[1])
        core.start()
        try:
            until(lambda: waits and waits[-1] == 3_600.0)
            assert rounds < 10
            asyncio.run(_commanded(tmp_path))
            until(lambda: waits[-1] == 3_600.0)
        finally:
            core.stop()


async def _commanded(path: Path) -> None:
    target = NewTokenTarget(token="t-1", token_sha256="0" * 64)
    async with LocalOperator(Settings(data=path)) as operator:
        await operator.submit("acme", CreateToken(target=target, parts=(NewToken(),)))


def test_a_lock_that_cannot_be_watched_is_no_trouble(tmp_path: Path) -> None:
    """The server then looks at the file itself."""
    watch = LockWatch(tmp_path / "not-there", lambda: None)
    watch.start()
    assert not watch.works
    watch.stop()
