"""A server for the console tests, with data that agents wrote last Tuesday and Wednesday."""

from __future__ import annotations

import contextlib
import functools
import io
import json
import os
import resource
import signal
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Self

import httpx
import pytest

from mnemolog.cli.main import main
from mnemolog.process import server_process
from mnemolog.process.server_process import ServerProcess
from mnemolog.server.console_links import Links
from tests.support.path_names import repeat_name

TENANT = "acme"
_DAY = 86_400
_TUESDAY = 1


@functools.cache
def last_tuesday() -> datetime:
    """Return 14:00 on the latest Tuesday that is at least two days ago. The result is fixed for the whole run."""
    now = datetime.now(UTC)
    back = (now.weekday() - _TUESDAY) % 7
    day = now - timedelta(days=back if back > 1 else back + 7)
    return day.replace(hour=14, minute=0, second=0, microsecond=0)


class House:
    """A running server whose clock can be set, and the agents that write to it."""

    def __init__(self, folder: Path, *options: str, **settings: str) -> None:
        """Start the server on an empty folder, with the hashing embedder unless the settings specify a model."""
        self.folder = folder
        self._clock = folder / "clock"
        self._options = options
        self._settings = {"model": "hashing", **settings}
        self._secrets: dict[str, str] = {}
        self.set(None)
        self.server = self._started()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.server.stop()

    def _started(self, port: int = 0) -> ServerProcess:
        command = [sys.executable, str(Path(__file__).with_name("clocked.py")), str(self._clock)]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(server_process, "_COMMAND", command)
            for name, value in self._settings.items():
                patch.setenv(f"MNEMOLOG_{name.upper()}", value)
            return ServerProcess(self.folder / "data", *self._options, port=port).wait_ready()

    def killed(self) -> None:
        """Kill the server."""
        self.server.kill()

    @contextlib.contextmanager
    def slow(self) -> Iterator[None]:
        """Pause the server during the block."""
        os.kill(self.server.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.server.pid, signal.SIGCONT)

    @contextlib.contextmanager
    def full(self) -> Iterator[None]:
        """Make file writes fail during the block, as on a full disk."""
        _, most = before = resource.prlimit(self.server.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(self.server.pid, resource.RLIMIT_FSIZE, (0, most))
        try:
            yield
        finally:
            resource.prlimit(self.server.pid, resource.RLIMIT_FSIZE, before)

    def again(self) -> None:
        self.server = self._started(int(self.server.url.rpartition(":")[2]))

    def set(self, moment: datetime | None) -> None:
        """Set the server's clock. None means the system time."""
        shift = 0 if moment is None else round((moment.timestamp() - time.time()) * 1_000_000)
        fresh = self._clock.with_suffix(".new")
        fresh.write_text(str(shift))
        fresh.replace(self._clock)

    def link(self) -> str:
        """Return a one-time sign-in link for the console."""
        return Links(self.server.data).link(self.server.url, TENANT)

    def token(self, *roles: str, **options: str) -> str:
        named = [part for role in roles for part in ("--role", role)]
        named += [f"--{name}={value}" for name, value in options.items()]
        return str(self._operate("tokens", "create", *named)["token"])

    def revoke(self, token: str) -> None:
        self._operate("tokens", "revoke", token)

    def _operate(self, *arguments: str) -> Any:
        """Run a command in this process, to avoid starting Python again."""
        printed = io.StringIO()
        with contextlib.redirect_stdout(printed):
            assert main([*arguments, "--tenant", TENANT, "--data", str(self.server.data), "--json"]) == 0
        return json.loads(printed.getvalue())

    def agent(self, name: str, *roles: str) -> httpx.Client:
        """Return a freshly authenticated client for an agent."""
        if name not in self._secrets:
            options = [f"--role={role}" for role in roles]
            self._secrets[name] = self._operate("clients", "create", "--id", name, *options)["secret"]
        form = {"grant_type": "client_credentials", "client_id": name, "client_secret": self._secrets[name]}
        given = httpx.post(f"{self.server.url}/oauth/token", data=form, trust_env=False).raise_for_status().json()
        headers = {"authorization": f"Bearer {given['access_token']}"}
        return httpx.Client(auth=repeat_name, base_url=self.server.url, headers=headers, trust_env=False, timeout=60)


def wrote(agent: httpx.Client, method: str, path: str, /, **said: Any) -> Any:
    """Send a write as an agent, and return the response body."""
    answer = agent.request(method, path, json=said)
    assert answer.is_success, answer.text
    return answer.json() if answer.content else None


def ann(house: House) -> None:
    """Store Ann's history: she lives in Berlin on Tuesday at 14:00, and in Hamburg from Wednesday."""
    tuesday = last_tuesday()
    house.set(tuesday)
    bot, sync = house.agent("support-bot"), house.agent("crm-sync")
    about = {"user": "ann", "agent": "support-bot"}
    home = wrote(bot, "POST", "/memories", **about, text="Ann lives in Berlin, Prenzlauer Berg.")["id"]
    wrote(bot, "POST", "/memories", **about, text="Prefers to be written to, not called.")
    wrote(bot, "POST", "/memories", **about, text="Has a dog named Emil.", metadata={"topic": "family"})
    house.set(tuesday + timedelta(minutes=1))
    talk = "/conversations/where is my parcel/messages"
    wrote(bot, "POST", talk, **about, messages=[{"role": "user", "text": "Where is my parcel?"}])
    asked = {"query": "Where does Ann live?", "limit": 2}
    hits = wrote(bot, "POST", "/memories/search", **about, **asked)["items"]
    given = [{"id": hit["id"], "version": hit["version"]} for hit in hits]
    house.set(tuesday + timedelta(minutes=2))
    said = "It is on its way to your address in Berlin, and will be there on Thursday."
    wrote(bot, "POST", talk, **about, messages=[{"role": "assistant", "text": said, "given": given}])
    house.set(tuesday + timedelta(days=1, hours=-4))
    sync = house.agent("crm-sync")
    wrote(sync, "PATCH", f"/memories/{home}", text="Ann lives in Hamburg, Altona.")
    house.set(tuesday + timedelta(days=1, hours=-3))
    wrote(house.agent("support-bot"), "POST", "/memories", user="bob", agent="support-bot", text="Bob likes tea.")
    house.set(None)
