"""Check a folder whose server was killed."""

from __future__ import annotations

import asyncio
from pathlib import Path

from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from tests.support.logs import read_facts
from tests.support.simulation import invariants


def check_folder(data: Path) -> None:
    """Check that a stopped server's log is valid and its views match it."""

    async def checked() -> None:
        folder = FolderFiles(data)
        log = folder.log()
        store = SqliteStore(folder.connection)
        records = await read_facts(log)
        invariants.sound(records, whole=not any(r.value is None for r in records))
        rows, places = invariants.dump(await invariants.rebuilt(log))
        live = invariants.dump(store)
        assert live[0] == rows
        assert live[1] == places
        reached = await store.checkpoint(0)
        assert reached is not None
        assert reached.offset == await log.end(0)
        await store.close()
        await log.close()

    asyncio.run(checked())
