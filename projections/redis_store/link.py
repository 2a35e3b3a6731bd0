"""Exchange commands and replies on one connection to Redis.

This uses redis-py's connections directly instead of its clients, because a transaction may be too large for one buffer,
and because writes must not be retried automatically. An exchange sends a limited chunk of commands, then reads their
replies, so neither side buffers a whole batch.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from hiredis import pack_command
from redis.asyncio import Connection
from redis.exceptions import (
    AskError,
    MovedError,
    NoScriptError,
    OutOfMemoryError,
    ReadOnlyError,
    TryAgainError,
)

from mnemolog.domain.values.errors import Corrupt, Unavailable, WriteRefused

RedisCommand = tuple[str | bytes | int, ...]

_FULL_DISK = re.compile("No space left|Dis[ck] quota exceeded")
_CHUNK_BYTES = 1 << 18
_CHUNK_COMMANDS = 1000


class SlotMovedError(Unavailable):
    """The key belongs to another cluster node. Nothing was executed, and the next request goes to that node."""


class Script:
    """A Lua script, which Redis caches by its hash after the first run."""

    def __init__(self, text: str, *, read_only: bool = False) -> None:
        self.text = text
        self.read_only = read_only
        self.sha = hashlib.sha1(text.encode()).hexdigest()  # noqa: S324 -- Redis identifies scripts by SHA-1


class ScriptCall(NamedTuple):
    """A script with its KEYS and ARGV."""

    script: Script
    keys: Sequence[str | bytes]
    arguments: Sequence[str | bytes | int]


class Link:
    """A connection that is reserved for a single request and its replies."""

    def __init__(self, connection: Connection, timeout: float, *, is_kvrocks: bool = False) -> None:
        """`timeout` is how many seconds a chunk of commands may take."""
        self._connection = connection
        self._timeout = timeout
        self.is_kvrocks = is_kvrocks
        self.database = int(connection.db)

    async def ask(self, *commands: RedisCommand) -> list[Any]:
        """Send commands in limited chunks and return their replies. Raises the first error among them."""
        replies: list[Any] = []
        for chunk in _pack_chunks(commands):
            async with asyncio.timeout(self._timeout):
                await self._connection.send_packed_command(chunk)
                replies += await self._read_replies(len(chunk))
        return replies

    async def run(self, script: Script, keys: Sequence[str | bytes], *arguments: str | bytes | int) -> Any:
        """Run a script, and return its reply."""
        (reply,) = await self.run_all([ScriptCall(script, keys, arguments)])
        return reply

    async def run_all(self, calls: Sequence[ScriptCall], *, watch: str = "") -> list[Any]:
        """Run scripts in order. If Redis has not cached one of them, resend them all with their source.

        The key `watch` is watched first, in the same round trip.
        """
        first = [("WATCH", watch)] if watch else []
        try:
            replies = await self.ask(*first, *(self._make_command("EVALSHA", call.script.sha, call) for call in calls))
        except NoScriptError:
            return await self.ask(*(self._make_command("EVAL", call.script.text, call) for call in calls))
        return replies[len(first) :]

    def _make_command(self, name: str, source: str, call: ScriptCall) -> RedisCommand:
        # Use the `_RO` commands on Kvrocks, where other scripts take an exclusive lock and abort a WATCH. Redis 6.2
        # does not support them.
        suffix = "_RO" if self.is_kvrocks and call.script.read_only else ""
        return (name + suffix, source, len(call.keys), *call.keys, *call.arguments)

    async def _read_replies(self, count: int) -> list[Any]:
        """Read `count` replies. NoScriptError is deferred until the last one, so that the connection can be reused."""
        replies = []
        unknown_script = None
        for _ in range(count):
            try:
                replies.append(await self._connection.read_response())
            except NoScriptError as error:
                unknown_script = error
        if unknown_script is not None:
            raise unknown_script
        return replies

    async def read_info(self, *sections: str) -> dict[str, str]:
        """Return the fields of these sections of INFO."""
        texts = await self.ask(*(("INFO", section) for section in sections))
        return dict(line.split(":", 1) for text in texts for line in text.decode().split("\r\n") if ":" in line)

    async def transaction(self, commands: Sequence[RedisCommand]) -> list[Any] | None:
        """Run commands as a transaction. If a watched key has changed, nothing is executed and None is returned.

        Raises WriteRefused if Kvrocks' disk is full, and Corrupt if only some of the commands succeed.
        """
        # It is safe to send the whole transaction in one round trip, because if Redis refuses to queue any command, it
        # runs none of them (EXECABORT).
        *_, replies = await self.ask(("MULTI",), *commands, ("EXEC",))
        for reply in replies or ():
            if isinstance(reply, Exception):
                if _FULL_DISK.search(str(reply)):
                    raise explain_error(reply)
                message = (
                    f"Redis refused part of a transaction ({reply}): another program is writing to its keys; "
                    "rebuild the views with `mnemolog projections rebuild`"
                )
                raise Corrupt(message)
        return None if replies is None else list(replies)


def explain_error(error: Exception) -> Exception:
    """Translate an error of redis-py into Corrupt, WriteRefused or Unavailable, with advice for the operator."""
    text = str(error) or "timed out"
    if text.startswith("WRONGTYPE"):
        return Corrupt(f"Redis has other data under mnemolog's keys ({text}): run mnemolog projections rebuild")
    if isinstance(error, OutOfMemoryError):
        return WriteRefused(f"the state store (Redis) has no memory left ({text}): raise its maxmemory")
    if _FULL_DISK.search(text):
        return WriteRefused(f"the disk of the state store is full ({text}): enlarge its volume")
    if isinstance(error, ReadOnlyError):
        return Unavailable(f"the state store (Redis) is a replica ({text}): MNEMOLOG_REDIS must point to the master")
    if isinstance(error, AskError | TryAgainError) or "non local key" in text:  # MovedError is a subclass of AskError.
        text = f"the partition is on another node of the cluster, or moving there ({text})"
    error_class = SlotMovedError if isinstance(error, MovedError) else Unavailable
    return error_class(f"the state store (Redis) is unavailable: {text}; try again shortly")


def _pack_chunks(commands: Iterable[RedisCommand]) -> Iterable[list[bytes]]:
    chunk: list[bytes] = []
    size = 0
    for command in commands:
        packed = pack_command(command)  # type: ignore[arg-type] # hiredis' type is wrong: any length is fine
        chunk.append(packed)
        size += len(packed)
        if size > _CHUNK_BYTES or len(chunk) == _CHUNK_COMMANDS:
            yield chunk
            chunk = []
            size = 0
    if chunk:
        yield chunk
