"""A Redis replica is promoted while projectors run, and the address is redirected as by a load balancer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from deploy.stack.kafka import free_port
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store import address_watch
from tests.support.redis_servers import RedisServer
from tests.support.system.redis_deployment import Deployment, counted, story
from tests.support.waiting import until

pytestmark = pytest.mark.system
_TIMEOUT = 60.0


@dataclass
class Pair:
    """A master, its replica, and an address that points to one of them."""

    master: RedisServer
    replica: RedisServer
    address: Path

    @property
    def url(self) -> str:
        """The address, for clients."""
        return f"unix://{self.address}"

    def lead_to(self, server: RedisServer) -> None:
        """Direct new connections to this server."""
        self.address.unlink(missing_ok=True)
        self.address.symlink_to(server.url.removeprefix("unix://"))

    def copied(self) -> None:
        """Wait until the replica has caught up with the master."""
        until(lambda: self.master.ask("DBSIZE") == self.replica.ask("DBSIZE"), 0.02, timeout=_TIMEOUT)


@pytest.fixture
def pair(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """Start both servers, with the address pointing to the master."""
    monkeypatch.setattr(address_watch, "_HANDOVER_SECONDS", 0.1)
    port = free_port()
    master = RedisServer(port=port)
    replica = RedisServer("--replicaof", "127.0.0.1", str(port))
    both = Pair(master, replica, master.folder / "address")
    both.lead_to(master)
    yield both
    for server in (replica, master):
        server.remove()


@story
async def test_guarantee_5_reads_from_a_promoted_replica_fail_until_it_has_caught_up(pair: Pair) -> None:
    here = Deployment(pair, seed=17)
    await here.history.more(40)
    await here.project()
    pair.copied()
    assert pair.replica.ask("REPLICAOF", "NO", "ONE") == "+OK"
    await here.history.more(20)
    await here.project()
    await here.expect()
    assert await counted(here.reader) == await counted(await here.memory())
    pair.lead_to(pair.replica)
    pair.master.kill()
    with pytest.raises(Unavailable, match="is being refilled"):
        await counted(here.reader)
    await here.settled()
    await here.close()


@story
async def test_client_reports_a_demoted_master_and_reconnects_to_the_new_one(pair: Pair) -> None:
    """A demoted master keeps serving reads on open connections, so the client must reconnect."""
    here = Deployment(pair, seed=19)
    await here.history.more(20)
    await here.project()
    pair.copied()
    assert pair.replica.ask("REPLICAOF", "NO", "ONE") == "+OK"
    assert pair.master.ask("REPLICAOF", "127.0.0.1", "1") == "+OK"
    pair.lead_to(pair.replica)
    await here.history.more(20)
    with pytest.raises(Unavailable, match=r"is a replica .* MNEMOLOG_REDIS must point to the master"):
        await here.project()
    await here.settled()
    await here.close()
