"""The demo's own tenant and its credentials."""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Any

from mnemolog.process.server_process import run_json
from mnemolog.server.tenants import DEMO_PREFIX


class DemoTenant:
    """A new tenant on a server, so that the demo never shows or erases real data."""

    def __init__(self, url: str, data: Path) -> None:
        self.name = f"{DEMO_PREFIX}{secrets.token_hex(4)}"
        self.url = url
        self.options = ("--data", str(data))

    def create_token(self, *options: str) -> str:
        """Create an API token, and return its secret."""
        return str(self._run("tokens", "create", "--tenant", self.name, *options)["token"])

    def create_client(self) -> Any:
        """Create an OAuth2 client, and return it with its secret."""
        return self._run("clients", "create", "--tenant", self.name)

    def revoke_credentials(self) -> None:
        """Revoke all of the tenant's tokens and clients."""
        for kind in ("tokens", "clients"):
            for credential in self._run(kind, "list"):
                if credential["tenant"] == self.name:
                    self._run(kind, "revoke", "--tenant", self.name, credential["id"])

    def _run(self, *arguments: str) -> Any:
        return run_json(*arguments, *self.options)
