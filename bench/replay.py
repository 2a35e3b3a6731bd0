"""What `memory.replay` costs beside ten times as many turns of other users: `python -m bench.replay folder|kafka`.

Two deployments are filled through their servers. Every user has one conversation of ten turns, which
are spread over the whole log. A round replays the same first users on both, whether or not they share a slot with
others. The figures are medians of the rounds, in milliseconds a call. `cpu` is that of the server or gateway, without
Kafka's and Redis'. This needs Linux.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from bench.rounds import Cost, read_cpu_seconds, run_rounds
from deploy.stack.kafka import Broker
from deploy.stack.redis import Redis
from mnemolog import Memory, TurnEvent
from mnemolog.process.server_process import ServerProcess, run
from tests.support.killing.processes import Node

_TURNS_PER_USER = 10
_BATCH = 200
_TIMEOUT_SECONDS = 600
_IDLE_SHARE = 0.05
"""The share of a core below which a server counts as idle."""
_TURN = [
    {"role": "user", "content": "Could you tell me where my order is? It was due on Monday."},
    {"role": "assistant", "content": "It has shipped, and should arrive at your house tomorrow."},
]


class _Deployment:
    """A server with its data, of which the first `sample_size` users are replayed."""

    def __init__(self, exits: ExitStack, folder: Path, sample_size: int) -> None:
        self._server = ServerProcess(folder / "data", "--no-auth")
        exits.callback(self._server.stop)
        self._memory = exits.enter_context(Memory(self._server.wait_ready().url))
        self._sample_size = sample_size

    def fill(self, other_turns: int) -> None:
        """Store the turns, and wait until the server has finished its background work."""
        users = [f"user-{number}" for number in range(other_turns // _TURNS_PER_USER + 1)] * _TURNS_PER_USER
        with self._memory.publisher() as publisher:
            for start in range(0, len(users), _BATCH):
                events = (
                    TurnEvent(user=user, conversation="shop", messages=_TURN) for user in users[start : start + _BATCH]
                )
                for receipt in [publisher.publish(event) for event in events]:
                    publisher.outcome(receipt, _TIMEOUT_SECONDS)

        cpu_before = 0.0
        while (cpu := read_cpu_seconds(self._server.pid)) - cpu_before > 5 * _IDLE_SHARE:
            cpu_before = cpu
            time.sleep(5)

    def time_replays(self, _round: int) -> Cost:
        """Return the mean milliseconds of a replay."""
        cpu_before, started_at = read_cpu_seconds(self._server.pid), time.perf_counter()
        for number in range(self._sample_size):
            assert len(self._memory.replay(user=f"user-{number}").messages) == _TURNS_PER_USER * len(_TURN)
        cpu, wall = read_cpu_seconds(self._server.pid) - cpu_before, time.perf_counter() - started_at
        return {"cpu": cpu * 1e3 / self._sample_size, "wall": wall * 1e3 / self._sample_size}


def _start_workers(exits: ExitStack, folder: Path, servers: str) -> None:
    """Start Redis and the workers on topics of their own, and set the variables for their gateway."""
    redis = Redis(folder / "redis")
    exits.callback(redis.stop)
    redis.start()

    settings = {"RUNTIME": "kafka", "KAFKA": servers, "REDIS": redis.url, "TOPIC_PREFIX": f"bench-{folder.name}."}
    settings |= {"PARTITIONS": "4", "TOKEN_KEY": os.urandom(32).hex()}
    os.environ |= {f"MNEMOLOG_{name}": value for name, value in settings.items()}
    run("topics", "create")

    for role in ("sequencer", "projector"):
        worker = Node(role, folder / role, dict(os.environ))
        worker.start()
        exits.callback(worker.stop)


def main() -> None:
    """Measure and print JSON. A ratio is the time in the large deployment divided by that in the small one."""
    parser = argparse.ArgumentParser(description="Measure a user's replay at two sizes of the tenant.")
    parser.add_argument("runtime", choices=["folder", "kafka"])
    parser.add_argument("--turns", type=int, default=40_000, help="of other users, in the large deployment")
    parser.add_argument("--users", type=int, default=20, help="replayed in each round")
    parser.add_argument("--rounds", type=int, default=15)
    options = parser.parse_args()
    os.environ |= {"MNEMOLOG_MODEL": "hashing", "MNEMOLOG_TENANT_RATE": "0"}

    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as root, ExitStack() as exits:
        broker = Broker(Path(root) / "kafka") if options.runtime == "kafka" else None
        if broker:
            exits.callback(broker.stop)
            broker.start()

        timers = {}
        for name, turns in {"small": options.turns // 10, "large": options.turns}.items():
            folder = Path(root) / name
            folder.mkdir()
            if broker:
                _start_workers(exits, folder, broker.servers)
            deployment = _Deployment(exits, folder, options.users)
            deployment.fill(turns)
            timers[name] = deployment.time_replays
        print(json.dumps(run_rounds(timers, options.rounds, reference="small"), indent=2))


if __name__ == "__main__":
    main()
