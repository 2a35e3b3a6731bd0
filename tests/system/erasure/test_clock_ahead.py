"""A retention worker whose clock is far ahead erases nothing at once, even if it starts with an empty disk."""

import pytest

from mnemolog import Memory
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system
A_YEAR_AHEAD = "import time\nwall = time.time_ns\ntime.time_ns = lambda: wall() + 365 * 86_400 * 10**9\n"


def test_a_grace_period_survives_a_worker_with_a_wrong_clock(kafka, redis, tmp_path, monkeypatch):
    with Stack(kafka.topics(1), redis.url, tmp_path, write_wait=120) as stack:
        for role in ("sequencer", "projector"):
            stack.start("worker", role)
        gateway = stack.start("serve", "--no-auth").wait_ready()
        with Memory(f"http://127.0.0.1:{gateway.port}") as memory:
            entry = memory.retire(memory.add("Likes tea.", user="ann").id)

            (tmp_path / "sitecustomize.py").write_text(A_YEAR_AHEAD)
            monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
            worker = stack.start("worker", "retention").wait_ready()
            metrics = {"url": "/metrics", "headers": {"authorization": "Bearer figures"}}
            until(lambda: 'what="timers"' in worker.http.get(**metrics).text, pause=0.5, timeout=240)

            assert "In case the clock is ahead" in worker.log.read_text()
            assert memory.restore(entry.id).text == "Likes tea."
