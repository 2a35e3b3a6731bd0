"""A private nginx on loopback that serves another local server under `/memory`. Tests are skipped without nginx."""

import re
import shutil
import socket
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest

from deploy.stack.kafka import free_port
from tests.support.examples import fill_in
from tests.support.waiting import until

_MANUAL = Path(__file__).parents[2] / "docs" / "operate" / "server.md"
_TEMPORARY_FILES = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


class Proxy(NamedTuple):
    url: str
    log: Path

    def list_statuses(self):
        """Return the status of each request so far, according to nginx."""
        return [int(status) for status in self.log.read_text().split()]


@contextmanager
def proxy_with_defaults(server_url, directives=""):
    """Run the configuration that people write first. It rewrites paths, and refuses bodies of more than 1 MiB."""
    port = free_port()
    block = f"server {{ listen 127.0.0.1:{port}; location /memory/ {{ proxy_pass {server_url}/; {directives} }} }}"
    with _run(block, port) as log:
        yield Proxy(f"http://127.0.0.1:{port}/memory", log)


@contextmanager
def proxy_as_in_manual(server_url, authority):
    """Run the manual's configuration, with a certificate from `authority`."""
    port, pair = free_port(), authority.server()
    (block,) = re.findall(r"```nginx\n(.*?)```", _MANUAL.read_text("utf-8"), re.DOTALL)
    values = {
        "127.0.0.1:8080": urlsplit(server_url).netloc,
        "listen 443": f"listen 127.0.0.1:{port}",
        "/etc/nginx/example.org.pem": str(pair.certificate),
        "/etc/nginx/example.org.key": str(pair.key),
    }
    with _run(fill_in(block, values), port) as log:
        yield Proxy(f"https://127.0.0.1:{port}/memory", log)


@contextmanager
def _run(block, port):
    program = shutil.which("nginx") or pytest.skip("nginx is not installed")
    with tempfile.TemporaryDirectory(prefix="mnemolog-nginx-") as name:
        folder = Path(name)
        paths = " ".join(f"{kind}_temp_path {kind};" for kind in _TEMPORARY_FILES)
        (folder / "nginx.conf").write_text(
            "daemon off; master_process off; pid nginx.pid; events {}\n"
            f"http {{ log_format status $status; access_log statuses status; {paths}\n{block}\n}}"
        )

        def is_listening():
            assert process.poll() is None, (folder / "errors").read_text()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        with subprocess.Popen([program, "-p", folder, "-e", "errors", "-c", "nginx.conf"]) as process:
            try:
                until(is_listening)
                yield folder / "statuses"
            finally:
                process.kill()
