"""Choose a folder's default tenant, so that the server, programs and CLI commands all see the same data."""

from __future__ import annotations

import hashlib
from contextlib import closing, suppress

from mnemolog.server.data_folder import FolderFiles

DEFAULT, LOCAL = "default", "local"
"""The initial tenant names for folders created by a server and by a program, respectively."""
DEMO_PREFIX = "mnemolog-demo-"
"""The name prefix of the tenants that `mnemolog demo` creates and erases."""
_CHOICE_FILE = "tenant.sha256"
_NEXT_STREAM = "SELECT min(stream) FROM facts WHERE stream > ?"


def list_tenants(folder: FolderFiles) -> list[str]:
    """Return the tenants that have facts, without their subscribers. Raises Unavailable or Corrupt.

    Tenants that only have erasures are omitted, or a mistyped name in an erasure would add a tenant permanently. Demo
    tenants are omitted too, since they leave traces in the log.
    """
    tenants: list[str] = []
    if folder.database.exists():
        with folder.translate_errors(), closing(folder.connection()) as database:
            after = ""
            while stream := database.execute(_NEXT_STREAM, [after]).fetchone()[0]:
                # "0" sorts directly after "/", so appending it skips all streams under a prefix.
                tenant = stream.partition("/")[0]
                if stream.startswith(f"{tenant}/person/"):
                    after = f"{tenant}/person0"
                else:
                    tenants.append(tenant)
                    after = f"{tenant}0"
    return [tenant for tenant in tenants if not tenant.startswith(DEMO_PREFIX)]


def choose_tenant(folder: FolderFiles, first: str = LOCAL) -> str:
    """Choose a folder's tenant.

    This is its only tenant if there is one, `first` if there are none, and otherwise `local`. The choice is saved and
    takes precedence, so that a program's memories do not vanish when a tenant is added.
    """
    tenants = list_tenants(folder)
    choice_file = folder.path / _CHOICE_FILE
    chosen_hash = b""
    with suppress(OSError):
        chosen_hash = choice_file.read_bytes()

    if len(tenants) == 1:
        tenant = tenants[0]
    else:
        earlier = (name for name in (*tenants, LOCAL, DEFAULT) if _hash_name(name) == chosen_hash)
        tenant = next(earlier, LOCAL if tenants else first)

    if _hash_name(tenant) != chosen_hash:
        # A read-only folder must still work, so failing to save the choice is not an error.
        with suppress(OSError):
            choice_file.touch(mode=0o600)
            choice_file.write_bytes(_hash_name(tenant))
    return tenant


def _hash_name(tenant: str) -> bytes:
    return hashlib.sha256(tenant.encode()).hexdigest().encode()
