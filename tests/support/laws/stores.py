"""The backends that stories run on: any server, or a folder, which also supports aging, rebuilds and restores."""

from __future__ import annotations

import asyncio
import io
import json
import time
from contextlib import ExitStack, nullcontext, redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

import httpx

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.domain.ports.changes import ChangeFilter, StartAgain
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.retention.leaps import LAST_SWEEP
from mnemolog.server.tenants import LOCAL
from mnemolog.service.audit.change_feed import LogChanges
from mnemolog.settings.nightly import LastRunFile
from tests.support.audit.follower import Follower
from tests.support.waiting import until

SETTINGS = {"shared": True, "learn_tokens": 0, "learn_metadata": "*,private"}


class Store(ExitStack):
    """A client with helpers for actions: `operate` runs a command, `wait` runs a coroutine, and `files` is a folder."""

    memory: Memory
    where: tuple[str, ...]
    """The options that point a command to this store."""
    model = "hashing"

    def __init__(self) -> None:
        super().__init__()
        self.files = Path(self.enter_context(TemporaryDirectory()))
        self.wait = self.enter_context(asyncio.Runner(loop_factory=asyncio.new_event_loop)).run
        self.follower = Follower(self._fetch_changes)
        """A change feed consumer whose copy and cursor survive every operation on the store."""

    def _fetch_changes(self, cursor):
        raise NotImplementedError


class ServerStore(Store):
    def __init__(self, server) -> None:
        super().__init__()
        self.memory = self.enter_context(Memory(server.url))
        self.operate = server.run_command
        self.where = server._where
        self._http = self.enter_context(httpx.Client(base_url=server.url, trust_env=False, timeout=60))

    def _fetch_changes(self, cursor):
        return self._http.get("/audit/changes", params={"after": cursor, "limit": 1_000}).json()


class FolderStore(Store):
    def __init__(self, learner_url: str, model: str = "hashing") -> None:
        super().__init__()
        self.model = model
        self._options = {"model": model, "extract_url": learner_url, "extract_model": "small", "settings": SETTINGS}
        self._folder = self.files / "data"
        self._backup = self.files / "backup.tar"
        self._days_ahead = 0

        self.enter_context(mock.patch.dict("os.environ", MNEMOLOG_MODEL=model))
        self.enter_context(mock.patch.object(clock.SteadyClock, "now", self._read_clock))
        self._open()
        self.callback(self._close)

    @property
    def where(self) -> tuple[str, ...]:
        return "--data", str(self._folder)

    def operate(self, *arguments) -> str:
        with redirect_stdout(io.StringIO()) as output, redirect_stderr(output):
            code = main([*map(str, arguments), *self.where])
        assert code == 0, output.getvalue()
        return output.getvalue()

    def pass_days(self, days: int) -> None:
        self._close()
        self._days_ahead += days
        self._open()

    def pass_month(self) -> None:
        """Advance past the grace period, and wait for the missed sweep, which is recorded after all timers have run.

        Waiting for the newest timer would not be enough, because one batch of timers can overtake another.
        """
        self.pass_days(31)
        last_sweep = LastRunFile(self._folder / LAST_SWEEP)
        until(lambda: (last_sweep.read() or 0) > self._read_clock() - 2 * DAY)

    def sweep(self, **policy) -> None:
        self.memory.set_retention(**policy)
        self.operate("retention", "sweep")
        rules = {"event_days": dict.fromkeys(policy["event_days"], "default")} if "event_days" in policy else {}
        self.memory.set_retention(**dict.fromkeys(policy) | rules)

    def rebuild(self) -> None:
        self._close()
        self.operate("projections", "rebuild")
        self._open()

    def back_up(self) -> None:
        self._backup.unlink(missing_ok=True)
        self.operate("backup", self._backup)

    def restore(self) -> None:
        """Continue in a new folder, restored from the last backup and the newest erasure list."""
        if not self._backup.exists():
            self.back_up()
        erasures = self._folder.with_suffix(".erasures")
        self.operate("erasures", "list", erasures)

        self._close()
        self._folder = self.files / f"{self._folder.name}-restored"
        self.operate("restore", self._backup, "--erasures", erasures)
        self._open()

    def _read_clock(self) -> int:
        return time.time_ns() // 1_000 + self._days_ahead * DAY

    def _fetch_changes(self, cursor):
        """Read the change feed as the gateway would, because `Memory` has no method for it."""
        feed = LogChanges(lambda: nullcontext(self._log), self._views)
        try:
            page = self.wait(feed.poll(ChangeFilter(LOCAL), cursor, 1_000))
        except StartAgain as error:
            return {"reason": "start-again", "detail": str(error)}
        return {"entries": list(map(json.loads, page.entries)), "latest": page.after}

    def _open(self) -> None:
        self.memory = Memory(self._folder, **self._options)
        self._log = FolderFiles(self._folder).log()
        self._views = SqliteStore(FolderFiles(self._folder).connection)

    def _close(self) -> None:
        self.wait(self._log.close())
        self.wait(self._views.close())
        self.memory.close()
