"""Small local web servers for tests."""

from __future__ import annotations

import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class WebRequest(BaseHTTPRequestHandler):
    """A request for a test to answer, with logging disabled."""

    def said(self) -> bytes:
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def reply(self, body: bytes, status: int = 200, kind: str = "application/json", location: str = "") -> None:
        """Send a whole answer."""
        self.send_response(status)
        if location:
            self.send_header("location", location)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Suppress logging."""


@contextmanager
def served(answer: Callable[[WebRequest], None], tls: ssl.SSLContext | None = None) -> Iterator[str]:
    """Serve GET and POST on a free local port, and yield the URL."""
    answering = type("Answering", (WebRequest,), {"do_GET": answer, "do_POST": answer})
    server = ThreadingHTTPServer(("127.0.0.1", 0), answering)
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, name="web")
    thread.start()
    try:
        yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
