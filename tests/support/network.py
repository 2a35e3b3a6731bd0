"""A proxy to a test server that can silently drop traffic, with no error on either side."""

import socket
import struct
import threading
import time
from contextlib import suppress
from urllib.parse import urlsplit


class NetworkPath:
    """A TCP proxy on loopback. `url` is the proxied address: a Redis or Qdrant URL, or Kafka's host:port."""

    def __init__(self, server):
        self._server = urlsplit(server if "//" in server else f"kafka://{server}")
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        scheme = {"kafka": "", "unix": "redis://"}.get(self._server.scheme, f"{self._server.scheme}://")
        self.url = f"{scheme}127.0.0.1:{self.port}"
        self.node_paths = {}
        """For a Redis Cluster, the path to each node by its port. Redirections then name these paths."""

        self._whole = threading.Event()
        self._whole.set()
        self._delivers_late = False
        self._sockets = {self._listener}
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self, *, late=False):
        """Stop forwarding.

        A connection used during the cut stays dead, or with `late` delivers everything at `heal`.
        """
        self._delivers_late = late
        self._whole.clear()
        self.cut_at = time.monotonic()

    def heal(self):
        self._whole.set()

    def close(self):
        for end in list(self._sockets):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
        self.heal()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._connect, args=[self._listener.accept()[0]], daemon=True).start()

    def _connect(self, near):
        server = self._server
        is_unix = server.scheme == "unix"
        with near, socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET) as far, suppress(OSError):
            far.connect(server.path if is_unix else (server.hostname, server.port))
            for end in [near] if is_unix else [near, far]:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._sockets.update([near, far])

            dead = threading.Event()
            answers = self._read_kafka_answers(far) if server.scheme == "kafka" else self._read_answers(far)
            answering = threading.Thread(target=self._copy, args=[answers, near, dead], daemon=True)
            answering.start()
            self._copy(_read_chunks(near), far, dead)
            with suppress(OSError):
                far.shutdown(socket.SHUT_WR)
            answering.join()
        self._sockets.difference_update([near, far])

    def _copy(self, chunks, sink, dead):
        with suppress(OSError):
            for chunk in chunks:
                if self._delivers_late:
                    self._whole.wait()
                elif not self._whole.is_set():
                    dead.set()
                if not dead.is_set():
                    sink.sendall(chunk)

        self._whole.wait()
        if not dead.is_set():
            with suppress(OSError):
                sink.shutdown(socket.SHUT_WR)

    def _read_answers(self, server):
        for chunk in _read_chunks(server):
            answer = chunk
            for port, path in self.node_paths.items():
                for address in (b" 127.0.0.1:%d\r\n", b"\n127.0.0.1\r\n:%d\r\n"):  # in MOVED and CLUSTER SLOTS
                    answer = answer.replace(address % port, address % path.port)
            yield answer

    def _read_kafka_answers(self, broker):
        """Yield Kafka's responses with the broker's port replaced by the proxy's, so that clients do not bypass it."""
        host = self._server.hostname.encode()
        direct, own = (host + struct.pack(">i", port) for port in (self._server.port, self.port))
        with broker.makefile("rb") as stream:
            while size := stream.read(4):
                yield size + stream.read(int.from_bytes(size)).replace(direct, own)


def _read_chunks(source):
    while chunk := source.recv(65_536):
        yield chunk
