"""Single-use console sign-in links for a data folder, valid for ten minutes.

Anyone who can write to the folder can read all its data, so a link needs no further check. The folder contains only a
hash of the code. If a code is used twice at the same time, only the request that deletes the hash succeeds.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mnemolog.domain.values.errors import MnemologError, Unavailable
from mnemolog.domain.values.times import SECOND
from mnemolog.files import make_private_folder
from mnemolog.process.clock import now
from mnemolog.projections.queries import StoreQueries
from mnemolog.server.tenants import DEFAULT

_VALID_MINUTES = 10


class Links:
    """The unused console links of one data folder."""

    def __init__(self, folder: Path, clock: Callable[[], int] = now) -> None:
        self._folder = folder / "console-links"
        self._clock = clock

    def link(self, url: str, tenant: str = DEFAULT) -> str:
        """Create a sign-in link for a tenant, and delete expired ones. Raises Unavailable if the write fails."""
        code = secrets.token_urlsafe(32)
        try:
            make_private_folder(self._folder)
            for file in self._folder.iterdir():
                if self._read(file) is None:
                    file.unlink(missing_ok=True)
            self._locate_link(code).write_text(
                json.dumps({"tenant": tenant, "ends": self._clock() + _VALID_MINUTES * 60 * SECOND})
            )
        except OSError as error:
            message = (
                f"cannot create a console link in {self._folder}: {error.strerror}; "
                "check the folder's owner and free space"
            )
            raise Unavailable(message) from error
        return f"{url}/console#once={code}"

    def take(self, code: str) -> str | None:
        """Redeem a one-time code and return its tenant, or None if the code is unknown, expired or already used."""
        file = self._locate_link(code)
        tenant = self._read(file)
        try:
            file.unlink()
        except OSError:
            return None
        return tenant

    def _locate_link(self, code: str) -> Path:
        return self._folder / hashlib.sha256(code.encode(errors="replace")).hexdigest()

    def _read(self, file: Path) -> str | None:
        # A file that is gone or unreadable counts as an expired link.
        with suppress(OSError, ValueError, KeyError):
            link = json.loads(file.read_text())
            if self._clock() < link["ends"]:
                return str(link["tenant"])
        return None


async def only_tenant(queries: StoreQueries, default: str) -> str:
    """Return the only tenant that has credentials, or the default one. Raises Unavailable if there are several."""
    rows = [*await queries.all_clients(), *await queries.all_tokens()]
    tenants = sorted({row["tenant"] for row in rows})
    if len(tenants) > 1:
        message = f"there are several tenants: `mnemolog console --tenant …` opens {', '.join(tenants)}"
        raise Unavailable(message)
    return tenants[0] if tenants else default


def print_link(folder: Path, url: str, queries: StoreQueries, default: str) -> None:
    """Print a console link if there is only one tenant, or else explain why there is no link."""
    try:
        link = Links(folder).link(url, asyncio.run(only_tenant(queries, default)))
        text = f"This link opens the console once, within ten minutes (`mnemolog console` makes another):\n\n  {link}\n"
    except MnemologError as error:
        text = f"The console is at {url}/console; {error}"
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
