"""An idle server does no work, but still notices new commands."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from mnemolog.domain.aggregates.access import CreateToken, NewToken, NewTokenTarget
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.rules import Rules
from mnemolog.folder import log_loop
from mnemolog.folder.log_loop import LogLoop
from mnemolog.server.data_folder import FolderFiles, SequencingLock
from mnemolog.server.operator import envelope_of
from tests.support.waiting import until

pytestmark = pytest.mark.unit


def test_an_idle_server_sleeps_until_a_command_wakes_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The server would sleep for an hour if the command did not wake it."""
    monkeypatch.setattr(log_loop, "_IDLE_WAIT_SECONDS", 3_600.0)
    folder, rounds = FolderFiles(tmp_path), 0
    with SequencingLock(folder):
        core = LogLoop(folder, Rules())
        once = core._run_round

        async def counted(arrived: object) -> None:
            nonlocal rounds
            rounds += 1
            await once(arrived)  # type: ignore[arg-type]

        monkeypatch.setattr(core, "_run_round", counted)
        waits: list[float] = []
        take = core._inbox.take
        monkeypatch.setattr(core._inbox, "take", lambda seconds: (waits.append(seconds), take(seconds))[1])
        core.start()
        try:
            until(lambda: waits and waits[-1] == 3_600.0)
            assert rounds < 10
            asyncio.run(core.commands.decide_records([_make_command()]))
            until(lambda: waits[-1] == 3_600.0)
        finally:
            core.stop()


def test_a_command_appended_by_an_earlier_release_is_processed(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path)
    with SequencingLock(folder):
        core = LogLoop(folder, Rules())
        core.start()
        log = FolderFiles(tmp_path).log()
        try:
            asyncio.run(log.append(0, [_make_command()]))
            until(lambda: asyncio.run(log.end(0)) == 1)
        finally:
            asyncio.run(log.close())
            core.stop()


def _make_command():
    target = NewTokenTarget(token="t-1", token_sha256="0" * 64)
    return encode_command(envelope_of("acme", CreateToken(target=target, parts=(NewToken(),))))
