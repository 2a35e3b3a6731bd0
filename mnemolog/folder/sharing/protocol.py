"""The channel between a folder's holder and its guests.

1. The holder writes its address and a random secret to `channel/`, which only its user can access.
2. Each side proves that it knows the secret without sending it, because other users can connect to a TCP port, or
   listen on it after the holder is killed.
3. A connection carries one call at a time. The holder sends empty frames while it works, so a guest can tell a long
   call from a suspended process.

The *holder* is the process with the folder's lock, and a *guest* is any other process using the folder. After
authentication, the holder sends a `Greeting`. It answers each `Call` with any number of `{}` and `{"progress": […]}`
frames, followed by a `HolderReply`.
"""

from __future__ import annotations

import hmac
import json
import os
import socket
import struct
import sys
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from mnemolog.files import call_after_fork
from mnemolog.version import read_version

CHANNEL, ADDRESS, SOCKET = "channel", "address.json", "socket"
LOOPBACK = "127.0.0.1"

# The holder's built-in operations. Any other operation is a use case.
OPEN = "folder.open"
"""Apply the folder's stored settings, and return the caller's tenant."""
FINISH_ERASURES = "folder.finish_erasures"
HAND_OVER = "folder.hand_over"
DESCRIBE_MODEL = "folder.describe_model"
EXPLAIN_MODEL_FAILURE = "folder.explain_model_failure"
"""Explain why the embedding model or index failed to load, or return ""."""
LEARN_WHEN_IDLE = "folder.learn_when_idle"
SWEEP = "folder.sweep"
"""The operation that applies the retention policy to the caller's tenant immediately."""
APPEND = "folder.append"
"""Decide commands that the operator has encoded."""
RECORD_READS = "folder.record_reads"
"""Flush the usage log, including any records in the call."""

PROGRAM_ACTOR = "anonymous"
HEARTBEAT_SECONDS = 0.5
_PROTOCOL = 3  # included in `get_version`, so that incompatible processes reject each other
_SIZES = struct.Struct("!IQ")  # frame prefix: header size and body size
_PROOF_BYTES = 32
_MAX_PATH_BYTES = 100
_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
OPEN_FOR_EVENTS = b"events"
"""The argument of `OPEN` for a caller that only reads events.

It tells the process that holds the folder not to load the embedding model yet.
"""


class HolderGone(Exception):
    """No holder answered. The call may have run, and can be retried with the next holder."""


class Call(NamedTuple):
    """An operation with its arguments as JSON. `key` is its idempotency key.

    `actor` is recorded in facts and usage records. `program` is the caller's settings as JSON, if any. `on_progress`
    stays in the caller's process, and receives progress updates. With `accepts_overdue`, the call runs even during a
    missed sweep (`missed_sweep.py`).
    """

    operation: str
    tenant: str = ""
    key: str | None = None
    arguments: bytes = b""
    actor: str = PROGRAM_ACTOR
    program: str = ""
    on_progress: Callable[[str, int, int], None] | None = None
    accepts_overdue: bool = False


class HolderReply(NamedTuple):
    """The holder's reply, which resembles an HTTP response. `erased` is true if the call may have erased data."""

    status: int
    body: bytes = b""
    retry_after: float | None = None
    erased: bool = False


class Greeting(NamedTuple):
    """The holder's first message to each guest. `reserved_for` is the pid that asked for exclusive access.

    `model` is empty if the holder is a CLI command. `endpoint` is the embedding endpoint of a remote model.
    """

    version: str
    model: str
    reserved_for: int | None
    endpoint: str = ""


class Connection:
    """Sends and receives frames, each with a JSON header and a body. All methods except `close` raise OSError."""

    def __init__(self, stream: socket.socket) -> None:
        self.socket = close_in_forks(stream)

    def authenticate(self, secret: bytes, *, as_holder: bool) -> None:
        """Mutually authenticate with the secret. Raises ConnectionRefusedError if the peer does not know it.

        A proof is an HMAC of both nonces and the sender's role, so a peer cannot just send our own proof back.
        """
        own_nonce = os.urandom(_PROOF_BYTES)
        self.socket.sendall(own_nonce)
        peer_nonce = self._read(_PROOF_BYTES)
        self.socket.sendall(hmac.digest(secret, bytes([as_holder]) + own_nonce + peer_nonce, "sha256"))
        expected = hmac.digest(secret, bytes([not as_holder]) + peer_nonce + own_nonce, "sha256")
        if not hmac.compare_digest(self._read(_PROOF_BYTES), expected):
            raise ConnectionRefusedError

    def send(self, header: dict[str, Any], body: bytes = b"") -> None:
        """Send a frame. An empty header is a heartbeat."""
        encoded = json.dumps(header).encode()
        self.socket.sendall(_SIZES.pack(len(encoded), len(body)) + encoded + body)

    def receive(self) -> tuple[dict[str, Any], bytes]:
        """Return the header and body of the next frame, skipping heartbeats."""
        while True:
            header_size, body_size = _SIZES.unpack(self._read(_SIZES.size))
            frame = self._read(header_size + body_size)
            if header := json.loads(frame[:header_size]):
                return header, frame[header_size:]

    def is_abandoned(self) -> bool:
        """Return whether the other end has closed a blocking connection."""
        self.socket.settimeout(0)
        try:
            return not self.socket.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return False
        finally:
            self.socket.settimeout(None)

    def close(self) -> None:
        """Close the connection."""
        with suppress(OSError):
            self.socket.close()

    def _read(self, size: int) -> bytes:
        buffer = bytearray()
        while len(buffer) < size:
            if not (chunk := self.socket.recv(min(size - len(buffer), 1 << 20))):
                raise ConnectionResetError
            buffer += chunk
        return bytes(buffer)


def get_version() -> str:
    """Return the package and protocol version, on which a holder and its guests must agree."""
    return f"{read_version()} (channel {_PROTOCOL})"


@contextmanager
def locate_socket(channel: Path) -> Iterator[str]:
    """Provide the channel's socket path. Paths are limited to about 100 bytes, so Linux shortens it via /proc."""
    if len(os.fsencode(channel / SOCKET)) > _MAX_PATH_BYTES and sys.platform == "linux":
        descriptor = os.open(channel, os.O_RDONLY)
        try:
            yield f"/proc/self/fd/{descriptor}/{SOCKET}"
        finally:
            os.close(descriptor)
    else:
        yield str(channel / SOCKET)


def close_in_forks(stream: socket.socket) -> socket.socket:
    """Register a socket to be closed in forks, and return it. A fork's copy would keep it open after we exit."""
    _sockets.add(stream)
    return stream


def _close_inherited_sockets() -> None:
    for stream in list(_sockets):
        with suppress(OSError):
            stream.close()


call_after_fork(_close_inherited_sockets)
