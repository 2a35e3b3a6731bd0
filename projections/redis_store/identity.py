"""Find out which server a Redis connection has reached, so that a restart, a failover or a move is noticed."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import NamedTuple

from redis.asyncio.connection import AbstractConnection
from redis.exceptions import ResponseError

_FIELDS = re.compile(rb"^(?:run_id|process_id|role|master_replid|(?:redis|server|kvrocks)_mode):\w+", re.MULTILINE)
"""The INFO lines that identify a server and its current run, such as "role:master"."""
_CLUSTER_MODES = frozenset({b"redis_mode:cluster", b"server_mode:cluster"})
"""The INFO line of a cluster node, in Redis and in Valkey."""
_CLIENT = re.compile(rb"^id=\d+ addr=\S+", re.MULTILINE)
"""The start of a line of CLIENT LIST, such as "id=7 addr=10.0.0.4:41440"."""
_NUMBER = re.compile(rb"^(\w+):(\d+)", re.MULTILINE)
"""An INFO line with a number, such as "uptime_in_seconds:12"."""


@dataclass(frozen=True, slots=True)
class Identity:
    """A server's identity, taken from the output of INFO.

    `process` has the lines that identify its process, and `replication` has those with its role and replication
    history. Both are empty if INFO is not allowed.
    """

    process: tuple[bytes, ...]
    replication: tuple[bytes, ...]

    @property
    def is_known(self) -> bool:
        """Whether the server's INFO output contained anything that identifies it."""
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


class _KvrocksRun(NamedTuple):
    """The details by which we recognise a Kvrocks process, since Kvrocks has no run id.

    `clients` is empty if CLIENT LIST is not allowed.
    """

    clients: frozenset[bytes]
    start_seconds: int
    command_count: int

    def continues(self, earlier: _KvrocksRun) -> bool:
        """Return whether this sample and an earlier one come from the same server process.

        Two containers can share both their process id and their start time. The best evidence is therefore a client
        connection, from any process, that appears in both samples. If CLIENT LIST is not allowed, we require the same
        start time, and a command count that has not decreased.
        """
        if self.clients or earlier.clients:
            return not self.clients.isdisjoint(earlier.clients)
        # The uptime is in whole seconds, so the computed start time of the same process can vary by a second.
        return abs(self.start_seconds - earlier.start_seconds) <= 1 and self.command_count >= earlier.command_count


class IdentityReader:
    """Identifies the servers that one client's connections reach."""

    def __init__(self) -> None:
        self._kvrocks_run: _KvrocksRun | None = None
        self._kvrocks_runs = 0

    async def read(self, connection: AbstractConnection) -> Identity:
        """Return the identity of the server behind a new connection."""
        identity = Identity(*await _read_sections(connection, "server", "replication"))
        if not identity.is_kvrocks:
            return identity

        before = self._kvrocks_run
        run = await _read_kvrocks_run(connection)
        if latest := self._kvrocks_run:
            # When several connections open at once, their replies arrive in any order, so `latest` may be newer than
            # `run`. Compare with a command count from before this request, which is sure to be lower unless the server
            # has changed.
            least_count = min(latest.command_count, before.command_count if before else 0)
            self._kvrocks_runs += not run.continues(latest._replace(command_count=least_count))
        self._kvrocks_run = run
        return replace(identity, process=(*identity.process, b"run_id:%d" % self._kvrocks_runs))


async def _read_kvrocks_run(connection: AbstractConnection) -> _KvrocksRun:
    commands = [("CLIENT", "LIST"), ("INFO", "server"), ("INFO", "stats")]
    await connection.send_packed_command(connection.pack_commands(commands))
    clients, *sections = [await _read_text(connection) for _ in commands]
    numbers = {name: int(value) for section in sections for name, value in _NUMBER.findall(section)}
    start_seconds = numbers.get(b"server_time_usec", 0) // 1_000_000 - numbers.get(b"uptime_in_seconds", 0)
    return _KvrocksRun(frozenset(_CLIENT.findall(clients)), start_seconds, numbers.get(b"total_commands_processed", 0))


async def read_replication(connection: AbstractConnection) -> tuple[bytes, ...]:
    """Ask the server for the INFO lines with its role and replication history (see `Identity.replication`)."""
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
