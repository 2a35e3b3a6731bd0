"""A running server deletes commands after their retention period."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from mnemolog.domain.values.rules import Rules
from mnemolog.folder.log_loop import LogLoop
from mnemolog.server.data_folder import FolderFiles
from tests.support import sample_commands
from tests.support.clocks import pass_days
from tests.support.command_line import bring
from tests.support.waiting import until

pytestmark = pytest.mark.unit


def test_old_commands_expire_in_small_batches_until_only_the_newest_is_left(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Users' writes can run between the batches."""
    monkeypatch.setattr("mnemolog.folder.housekeeping._EXPIRY_STEP_SECONDS", 0.0)
    with monkeypatch.context() as back:
        pass_days(back, -2)
        for n in range(5):
            bring(data, sample_commands.add_memory(f"text {n}"))
    core = LogLoop(FolderFiles(data), Rules(), command_days=1)
    core.start()
    log = FolderFiles(data).log()
    try:
        until(lambda: asyncio.run(log.bounds(0)) == (4, 5))
    finally:
        core.stop()
        asyncio.run(log.close())
