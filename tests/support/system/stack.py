"""Processes of the distributed runtime on a test's own topics, from this source tree or from an earlier release."""

import contextlib
import itertools
import os
import subprocess
import sys

import httpx

from deploy.stack.kafka import free_port
from tests.support.path_names import repeat_name
from tests.support.waiting import until


class Process:
    """A running `mnemolog …` with its log."""

    def __init__(self, popen, log, port):
        self.popen, self.log, self.port = popen, log, port
        self.http = httpx.Client(auth=repeat_name, base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False)

    def read_health(self):
        assert self.popen.poll() is None, self.log.read_text()[-3_000:]
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/health/ready").json()
        return {}

    def wait_ready(self):
        until(lambda: self.read_health().get("status") == "ready", pause=0.3, timeout=240)
        return self

    def stop(self):
        self.popen.terminate()
        code, log = self.popen.wait(120), self.log.read_text()
        assert code == 0, log[-3_000:]


class Stack(contextlib.ExitStack):
    """Starts mnemolog processes, and kills them on exit."""

    def __init__(self, cluster, redis_url, folder, **settings):
        super().__init__()
        self.cluster, self.folder, self._numbers = cluster, folder, itertools.count()
        self.settings = {
            "runtime": "kafka",
            "kafka": cluster.servers,
            "partitions": cluster.partitions,
            "topic_prefix": cluster.prefix,
            "redis": redis_url,
            "token_key": "5e" * 32,
            "metrics_token": "figures",
            "model": "hashing",
            **settings,
        }

    def start(self, *arguments, source=None, **settings):
        port, name = free_port(), f"{arguments[-1].strip('-')}-{next(self._numbers)}"
        settings = {"port" if arguments[0] == "serve" else "health_port": port, "data": self.folder / name, **settings}
        log = self.folder / f"{name}.log"
        with log.open("wb") as output:
            popen = subprocess.Popen(**self._describe(arguments, source, settings), stdout=output, stderr=output)
        process = Process(popen, log, port)
        for undo in (process.http.close, popen.wait, popen.kill):
            self.callback(undo)
        return process

    def run(self, *arguments, source=None, code=0, **settings):
        """Run a command to completion, and return its output."""
        call = self._describe(arguments, source, {"data": self.folder / "commands", **settings})
        done = subprocess.run(**call, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

    def _describe(self, arguments, source, settings):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        environment |= {f"MNEMOLOG_{name.upper()}": str(value) for name, value in (self.settings | settings).items()}
        return {"args": [sys.executable, "-m", "mnemolog.runtime.cli", *arguments], "cwd": source, "env": environment}
