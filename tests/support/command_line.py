"""Helpers for command line tests: a command's result, and the contents of its folder."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support.logs import read_facts


class Said(NamedTuple):
    """A command's exit code and output."""

    code: int
    out: str
    err: str


Run = Callable[..., Said]


def made(said: Said) -> dict[str, Any]:
    """Return the JSON that a command printed, allowing notices about a new folder or tenant."""
    assert said.code == 0
    assert said.err == "" or "is a new data folder" in said.err or "a second tenant" in said.err
    value = json.loads(said.out)
    assert isinstance(value, dict)
    return value


def begin(data: Path) -> None:
    """Create an empty log, as a server does on its first start."""
    asyncio.run(FolderFiles(data).log().close())


def bring(data: Path, command: Command) -> None:
    """Append a command to the folder's log, leaving it undecided until the next CLI write."""

    async def append() -> None:
        log = FolderFiles(data).log()
        _, following = await log.bounds(0)
        identifier = f"command-{following}"
        slot = slot_of_command("acme", identifier, command) or 0
        secret = hashlib.sha256(identifier.encode()).digest()
        await log.append(0, [encode_command(Envelope(identifier, "acme", "client/sb", slot, secret, command))])
        await log.close()

    asyncio.run(append())


def cut_short(data: Path) -> None:
    """Decide and project pending commands, like a server that is killed before its eraser runs."""

    async def decide() -> None:
        folder = FolderFiles(data)
        log, state, store = folder.log(), folder.connection(), SqliteStore(folder.connection)
        sequencing, projector = (
            SequencerLoop(log, lambda: SqliteSnapshot(state, Rules()), Rules()),
            Projector(log, store),
        )
        await sequencing.start()
        while await sequencing.step() is not None:
            pass
        while await projector.step():
            pass
        await store.close()
        state.close()
        await log.close()

    asyncio.run(decide())


def facts(data: Path) -> list[FactRecord]:
    """Return the folder's facts."""

    async def read() -> list[FactRecord]:
        log = FolderFiles(data).log()
        records = await read_facts(log, 0)
        await log.close()
        return list(records)

    return asyncio.run(read())
