"""Find out which server a Redis connection has reached, so that a restart, a failover or a move is noticed."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from redis.asyncio.connection import AbstractConnection
from redis.exceptions import ResponseError

_FIELDS = re.compile(rb"^(?:run_id|process_id|role|master_replid|(?:redis|server|kvrocks)_mode):\w+", re.MULTILINE)
"""The INFO lines that identify a server and its current run, such as "role:master"."""
_CLUSTER_MODES = frozenset({b"redis_mode:cluster", b"server_mode:cluster"})
"""The INFO line of a cluster node, in Redis and in Valkey."""
_CLIENT = re.compile(rb"^id=\d+ addr=\S+", re.MULTILINE)
"""The start of a line of CLIENT LIST, such as "id=7 addr=10.0.0.4:41440"."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The INFO lines that identify a server's process, and those that give its role and replication history.

    Both are empty if INFO is not allowed.
    """

    process: tuple[bytes, ...]
    replication: tuple[bytes, ...]

    @property
    def is_known(self) -> bool:
        """Whether the server has revealed anything about itself."""
        return bool(self.process or self.replication)

    @property
    def is_kvrocks(self) -> bool:
        """Whether the server is Kvrocks."""
        return any(field.startswith(b"kvrocks_mode:") for field in self.process)

    @property
    def is_in_cluster(self) -> bool:
        """Whether the server is a node of a Redis Cluster."""
        return not _CLUSTER_MODES.isdisjoint(self.process)

    @property
    def is_replica(self) -> bool:
        """Whether the server copies its data from a master."""
        return b"role:slave" in self.replication


class IdentityReader:
    """Identifies the servers that one client's connections reach.

    Kvrocks has no run id, and two containers can have the same process id and start time. We therefore recognise a
    Kvrocks server by its clients: it is the same server if any connection that it listed last time is still open.
    """

    def __init__(self) -> None:
        self._kvrocks_clients: set[bytes] = set()
        self._kvrocks_runs = 0

    async def read(self, connection: AbstractConnection) -> Identity:
        """Return the identity of the server behind a new connection."""
        identity = Identity(*await _read_sections(connection, "server", "replication"))
        if not identity.is_kvrocks:
            return identity

        await connection.send_command("CLIENT", "LIST")
        clients = set(_CLIENT.findall(await _read_text(connection)))
        if clients.isdisjoint(self._kvrocks_clients):
            self._kvrocks_runs += 1
        self._kvrocks_clients = clients
        return replace(identity, process=(*identity.process, b"run_id:%d" % self._kvrocks_runs))


async def read_replication(connection: AbstractConnection) -> tuple[bytes, ...]:
    """Return the current value of `Identity.replication`."""
    (replication,) = await _read_sections(connection, "replication")
    return replication


async def _read_sections(connection: AbstractConnection, *sections: str) -> list[tuple[bytes, ...]]:
    """Return the identifying lines of each section of INFO, in one round trip."""
    await connection.send_packed_command(connection.pack_commands([("INFO", section) for section in sections]))
    return [tuple(_FIELDS.findall(await _read_text(connection))) for _ in sections]


async def _read_text(connection: AbstractConnection) -> bytes:
    """Read a reply, or return an empty text if the command is not allowed."""
    try:
        return bytes(await connection.read_response())
    except ResponseError:
        return b""
