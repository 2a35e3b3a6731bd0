"""A Qdrant of three nodes, one of which dies under load. It needs a real server: see `qdrants.BINARY`."""

from __future__ import annotations

import itertools
import time
import uuid
from typing import Any

import httpx

from deploy.stack.kafka import free_port
from mnemolog import Memory
from mnemolog.domain.aggregates.message import MessageAdded, MessageErased, message_of
from mnemolog.domain.chat.speech import extract_speech
from mnemolog.domain.values.fact import Fact
from mnemolog.projections.views.messages import make_row
from tests.support.killing.load import Load
from tests.support.killing.processes import TIMEOUT, Deployment
from tests.support.qdrants import QdrantServer
from tests.support.waiting import is_empty, until

_NODES = 3
_RECOVERY_SECONDS = 300
_HTTP = httpx.Client(trust_env=False, timeout=TIMEOUT)


class QdrantNode(QdrantServer):
    """A node of a cluster whose collections have a replica on each node."""

    def __init__(self, first: QdrantNode | None = None) -> None:
        self._peer_port = free_port()
        self.peer_url = f"http://127.0.0.1:{self._peer_port}"
        self._bootstrap = ["--bootstrap", first.peer_url] if first else []
        super().__init__()

    def _build_command(self) -> list[str]:
        variables = [
            "QDRANT__CLUSTER__ENABLED=true",
            f"QDRANT__CLUSTER__P2P__PORT={self._peer_port}",
            f"QDRANT__STORAGE__COLLECTION__REPLICATION_FACTOR={_NODES}",
        ]
        return ["env", *variables, self._program, "--uri", self.peer_url, *self._bootstrap]

    def call(self, path: str, body: object = None) -> Any:
        """Send a GET request, or a POST if there is a body, and return the result."""
        return _HTTP.request("POST" if body else "GET", self.url + path, json=body).raise_for_status().json()["result"]

    def is_in_sync(self, app: str) -> bool:
        """Return whether this node sees every replica of every shard as active."""
        shards = self.call(f"/collections/{app}-memories/cluster")
        states = [replica["state"] for replica in shards["local_shards"] + shards["remote_shards"]]
        return states == ["Active"] * _NODES * shards["shard_count"]

    def read_replicas(self, app: str) -> dict[str, dict[str, Any]]:
        """Return the payloads of the vectors and checkpoints in this node's own replicas, by id."""
        payloads = {}
        for shard in self.call(f"/collections/{app}-memories/cluster")["local_shards"]:
            request = {"limit": 1_000_000, "with_payload": ["owner", "version", "offset"]}
            page = self.call(f"/collections/{app}-memories/shards/{shard['shard_id']}/points/scroll", request)
            payloads |= {point["id"]: point.get("payload", {}) for point in page["points"]}
        return {id_: fields for id_, fields in payloads.items() if fields.keys() & {"owner", "offset"}}


class QdrantCluster:
    """A three-node cluster. Clients use the first node, and the others are killed in turn, write leader first."""

    def __init__(self) -> None:
        first = QdrantNode()
        nodes = [first, *(QdrantNode(first) for _ in range(_NODES - 1))]
        self.nodes = sorted(nodes, key=lambda node: node.call("/cluster")["peer_id"])
        self.url = self.nodes[0].url
        self.victims = itertools.cycle(reversed(self.nodes[1:]))

    def close(self) -> None:
        for node in self.nodes:
            node.remove()

    def check_replicas(self, app: str, facts: list[Fact]) -> None:
        """Wait until all replicas have the same points, with one for each unerased message that has speech."""
        spoken, erased = set(), set()
        for fact in facts:
            if isinstance(fact.payload, MessageAdded) and extract_speech(make_row("", fact.payload, fact.time)):
                spoken.add(message_of(fact.subject))
            elif isinstance(fact.payload, MessageErased):
                erased.update(message_of(taken.subject) for taken in fact.payload.took)

        def list_faults() -> list[str]:
            first, *others = copies = [node.read_replicas(app) for node in self.nodes]
            differing = [id_ for id_ in set().union(*copies) if any(first.get(id_) != one.get(id_) for one in others)]
            return [
                *(f"the replicas of {id_} differ: {[one.get(id_) for one in copies]}" for id_ in differing),
                *(f"message {id_} has no vector" for id_ in spoken - erased - first.keys()),
                *(f"erased message {id_} has a vector" for id_ in erased & first.keys()),
            ][:5]

        until(list_faults, 2, accept=is_empty, timeout=TIMEOUT)


def qdrant_node(deployment: Deployment, load: Load) -> float:
    """Kill a node, erase one user and index another while it is down, and check that it catches up."""
    cluster = deployment.qdrant
    assert isinstance(cluster, QdrantCluster)

    def wait_for_vectors(among: set[str], expected: set[str]) -> None:
        def find_vectors() -> set[str]:
            request = {"ids": sorted(among), "with_payload": ["owner"]}
            points = cluster.nodes[0].call(f"/collections/{deployment.app}-memories/points", request)
            return {point["id"] for point in points if "owner" in point.get("payload", ())}

        until(find_vectors, 0.2, accept=expected.__eq__, timeout=TIMEOUT)

    with Memory(deployment.gateways[0].url) as memory:
        leaver, victim = uuid.uuid4().hex, next(cluster.victims)
        erased_ids = _add_texts(memory, leaver)
        wait_for_vectors(erased_ids, erased_ids)

        began = time.monotonic()
        victim.kill()
        memory.forget(user=leaver)
        new_ids = _add_texts(memory, uuid.uuid4().hex)
        wait_for_vectors(erased_ids | new_ids, new_ids)
        seconds = time.monotonic() - began

    victim.start()
    until(lambda: all(node.is_in_sync(deployment.app) for node in cluster.nodes), 1, timeout=_RECOVERY_SECONDS)
    assert not load.failures, load.failures
    return seconds


def _add_texts(memory: Memory, user: str) -> set[str]:
    """Add memories and messages, enough to reach all shards, and return their ids."""
    texts = [f"Has planted {number} tulips." for number in range(8)]
    messages = memory.conversation("garden", user=user).add_many([{"role": "user", "text": text} for text in texts])
    return {item.id for item in (*messages, *memory.add_many([{"text": text} for text in texts], user=user))}
