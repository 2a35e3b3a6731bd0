"""File cleanup and reachability checks cover every node of a Redis Cluster."""

import asyncio

import pytest
from redis.crc import key_slot

from mnemolog import Memory
from mnemolog.cluster.clients import redis_files, store
from mnemolog.cluster.store_probes import open_redis_probe
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Drop, Put
from mnemolog.settings.settings import Settings
from mnemolog.workers.hosting.balancing import SHARED
from tests.support.files import find_files
from tests.support.network import NetworkPath
from tests.support.redis_servers import SLOTS, run_nodes
from tests.support.system.stack import Stack
from tests.support.waiting import is_empty, until, until_async

pytestmark = pytest.mark.system
PARTITIONS = 16


@pytest.fixture
def cluster():
    with run_nodes() as nodes:
        url = f"redis://127.0.0.1:{next(iter(nodes))}"
        yield Settings(redis=url, partitions=PARTITIONS, redis_rewrite=0.001), list(nodes.values())


def find_node(key):
    return key_slot(key.encode()) * 3 // SLOTS


def test_guarantee_7_the_files_count_as_clean_only_when_every_master_has_rewritten_them(cluster):
    settings, nodes = cluster
    failing = nodes[1]

    def list_soiled():
        return [node for node in nodes if find_files(node.folder, b"quince")]

    async def story():
        files = redis_files(settings)
        views = store(settings, files.record_drop)
        for partition in range(PARTITIONS):
            views.expect(partition, 0)
            await views.checkpoint(partition)
            for at, op in enumerate([Put("a", {"t": "quince"}), Drop("a")]):
                assert await views.apply(partition, at, [op], Checkpoint(at + 1, Position(0, at + 1))) == "applied"
        assert list_soiled() == nodes

        (failing.folder / "dump.rdb").mkdir()  # A directory in this place makes the snapshot fail.
        assert failing.ask("CONFIG", "SET", "stop-writes-on-bgsave-error", "no") == "+OK"
        assert not await files.step()
        assert await files.find_oldest_drop()
        assert not await files.is_rewrite_forbidden()

        (failing.folder / "dump.rdb").rmdir()
        await until_async(files.step)
        await until_async(list_soiled, accept=is_empty)
        assert await files.find_oldest_drop() is None
        await views.close()
        await files.close()

    asyncio.run(story())


def test_health_probe_reports_a_lost_nodes_partitions_until_it_recovers(cluster):
    settings, nodes = cluster

    async def story():
        async with open_redis_probe(settings) as probe:
            assert await probe() == {}
            nodes[1].kill()
            for _ in range(2):
                lost = (await probe()).keys() - {SHARED}
                assert lost == {p for p in range(PARTITIONS) if find_node(f"p{p}") == 1} != set()

            nodes[1].start()
            await until_async(probe, 0.2, accept=is_empty)

    asyncio.run(story())


@pytest.mark.timeout(600)
def test_a_projector_that_loses_any_one_node_hands_over_and_gets_its_share_back(kafka, tmp_path):
    def count_shares():
        shares = [worker.read_health().get("projector") for worker in (victim, peer)]
        return [list(share.values()).count("works") if isinstance(share, dict) else 0 for share in shares]

    with run_nodes() as nodes, Stack(kafka.topics(4), f"redis://127.0.0.1:{min(nodes)}", tmp_path) as stack:
        paths = {port: NetworkPath(f"redis://127.0.0.1:{port}") for port in nodes}
        for path in paths.values():
            path.node_paths = paths
            stack.callback(path.close)
        victim = stack.start("worker", "projector", redis=paths[min(nodes)].url)
        peer, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        memory = stack.enter_context(Memory(str(gateway.wait_ready().http.base_url)))
        until(count_shares, 0.5, accept=[2, 2].__eq__)

        for port, path in paths.items():
            path.cut()
            until(count_shares, 0.5, accept=[0, 4].__eq__)
            for user in map(str, range(12)):
                assert memory.get(memory.add(f"Lost {port}.", user=user).id).text == f"Lost {port}."
            path.heal()
            until(count_shares, 0.5, accept=[2, 2].__eq__)
