"""A relay that adds latency to Redis, and counts the round trips that clients wait for."""

import socket
import socketserver
import threading
import time
from contextlib import contextmanager, suppress

from redis.connection import parse_url

_CHUNK_BYTES = 1 << 20


class DistantRedis(socketserver.ThreadingTCPServer):
    """A proxy that delays each request. `round_trips` counts sequential view reads, so concurrent reads count once.

    Only script calls are counted. Checkpoint polls and server checks depend on timing, so they are excluded.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, redis_url, delay_seconds):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.url = f"redis://127.0.0.1:{self.server_address[1]}"
        self.delay_seconds = delay_seconds
        self.round_trips = 0
        self._target = parse_url(redis_url)

    def connect(self):
        """Return a new connection to the real server."""
        if "path" in self._target:
            connection = socket.socket(socket.AF_UNIX)
            connection.connect(self._target["path"])
        else:
            connection = socket.create_connection((self._target["host"], self._target["port"]))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection


class _Connection(socketserver.BaseRequestHandler):
    trip = 0
    """The last request's round trip number: one more than that of the latest reply on any connection."""

    def handle(self):
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError), self.server.connect() as redis:
            threading.Thread(target=self._pass_replies, args=[redis], daemon=True).start()
            while data := self.request.recv(_CHUNK_BYTES):
                self.trip = self.server.round_trips + (b"EVAL" in data)
                time.sleep(self.server.delay_seconds)
                redis.sendall(data)
            redis.shutdown(socket.SHUT_RDWR)

    def _pass_replies(self, redis):
        with suppress(OSError):
            while data := redis.recv(_CHUNK_BYTES):
                self.server.round_trips = max(self.server.round_trips, self.trip)
                self.request.sendall(data)


@contextmanager
def open_distant_redis(redis_url, delay_seconds=0.001):
    """Yield a running relay in front of a Redis."""
    with DistantRedis(redis_url, delay_seconds) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()
