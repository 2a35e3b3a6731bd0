"""Publishing over HTTP to a server that is killed: the publisher continues, and nothing is lost or duplicated."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from deploy.stack.kafka import free_port
from mnemolog import MemoryEvent
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.process.server_process import ServerProcess
from mnemolog.producers import Publisher

pytestmark = pytest.mark.system
WAIT = 240.0


def get_subject(outcome: Outcome) -> str:
    """Return the id of the item that an accepted command created."""
    assert isinstance(outcome.result, Accepted), outcome
    return outcome.result.facts[0].subject


def test_guarantee_9_a_killed_server_neither_loses_nor_duplicates_a_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server is killed under load, and restarted on the same folder and port. Each command creates one memory."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    port = free_port()
    server = ServerProcess(tmp_path / "data", "--no-auth", port=port)
    again: list[ServerProcess] = []

    def restart() -> None:
        server.kill()
        again.append(ServerProcess(tmp_path / "data", "--no-auth", port=port))

    killing = threading.Thread(target=restart)
    try:
        with Publisher(server.url) as agent:
            receipts = []
            for number in range(3_000):
                receipts.append(agent.publish(MemoryEvent(agent="a", user="i", text=f"number {number}")))
                if number == 1_000:  # Kill the server while most commands are still pending.
                    assert get_subject(agent.outcome(receipts[500], WAIT))
                    killing.start()
            outcomes = agent.outcomes(receipts, WAIT)
            killing.join()
            ids = [get_subject(outcome) for outcome in outcomes]
            repeated = agent.outcome(
                agent.publish(MemoryEvent(agent="a", user="i", text="number 7"), key=receipts[7].id)
            )
        assert len(set(ids)) == 3_000
        assert get_subject(repeated) == ids[7]
    finally:
        killing.join()
        for process in again:
            assert process.stop() == 0
