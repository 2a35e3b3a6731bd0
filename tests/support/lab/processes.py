"""Start, stop and pause the process of each host, and read its log."""

import os
import signal
import subprocess
from contextlib import contextmanager, suppress

from tests.support.lab.hosts import ADDRESSES, CLIENT, KAFKA, PARTITIONS

_SETTINGS = {
    "RUNTIME": "kafka",
    "KAFKA": KAFKA,
    "REDIS": "redis://redis:6379/0",
    "PARTITIONS": PARTITIONS,
    "TOKEN_KEY": "5a" * 32,
    "MODEL": "hashing",
    "HEALTH_PORT": 9090,
}
_GRACE_SECONDS = 30
"""How long a process may take to stop before it is killed, as in Kubernetes."""


class Processes:
    """The hosts' processes. They run in the lab's folder, and inherit none of the caller's settings."""

    def __init__(self, network, folder):
        self._network = network
        self._folder = folder
        self._running = {}
        (folder / "logs").mkdir()

    def start(self, host, *command):
        with self._get_log_path(host).open("ab") as log:
            self._running[host] = subprocess.Popen(**self._describe(host, command), stdout=log, stderr=log)

    def restart(self, host):
        """Start a host's process again, after it has ended."""
        self.start(host, *self._running[host].args[len(self._network.on(host)) :])

    def run(self, *command):
        """Run a command on the client host, and return the finished process."""
        return subprocess.run(
            **self._describe(CLIENT, command), capture_output=True, text=True, timeout=300, check=False
        )

    def is_running(self, host):
        return self._running[host].poll() is None

    def kill(self, host):
        self._running[host].kill()
        self._running[host].wait()

    def stop(self, host):
        """Stop a process gracefully."""
        self._running[host].terminate()
        with suppress(subprocess.TimeoutExpired):
            self._running[host].wait(_GRACE_SECONDS)
        self.kill(host)

    @contextmanager
    def pause(self, host):
        self._running[host].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._running[host].send_signal(signal.SIGCONT)

    def read_log(self, host):
        return self._get_log_path(host).read_text(errors="replace")

    def _get_log_path(self, host):
        return self._folder / "logs" / f"{host}.log"

    def _describe(self, host, command):
        settings = {f"MNEMOLOG_{name}": str(value) for name, value in {**_SETTINGS, "HOST": ADDRESSES[host]}.items()}
        # Without RESOLV_MULTI, the resolver may return only the first address of a name in the hosts file.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self._folder), "RESOLV_MULTI": "on", **settings}
        return {
            "args": self._network.on(host, *command),
            "env": environment,
            "cwd": self._folder,
            "stdin": subprocess.DEVNULL,
        }
