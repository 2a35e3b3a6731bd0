"""Network cuts: one process loses its connection to one server under load, while users are being erased.

A cut drops traffic without raising an error. With late delivery, everything sent arrives when the cut ends. Each
function returns the longer of the takeover time and the recovery time.
"""

import asyncio
import re
import secrets
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import httpx
from kafka import KafkaProducer

from deploy.stack.kafka import free_port
from mnemolog.domain.aggregates.person import ErasePerson, PersonTarget, Things
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.domain.values.topics import INBOX
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.killing.load import GATEWAY_TENANT
from tests.support.killing.pausing import Chat
from tests.support.killing.processes import TIMEOUT
from tests.support.path_names import repeat_name
from tests.support.publishing import inbox_event
from tests.support.waiting import until

RESUME_SECONDS = 30.0
"""The maximum time for work to resume, as checked by `make kill`."""
_DISCARD_SECONDS = 30.0
"""A timed-out write is discarded within this many seconds of being sent."""
_OUTAGE_SECONDS = 15.0
"""How long to disconnect a process that has no peer. This exceeds all of its request timeouts."""
_LOOK = 0.3
_EVENTS = 40


class Leavers:
    """One user per partition, with writes in flight when the network is cut. Their requests use the second gateway."""

    def __init__(self, deployment, load):
        self._cluster = deployment.cluster
        self._http = httpx.Client(
            auth=repeat_name, base_url=deployment.gateways[1].url, timeout=TIMEOUT, trust_env=False
        )
        self._load = load
        names = [f"leaver-{uuid.uuid4().hex}" for _ in range(100)]
        partitions = self._cluster.partitions
        self.names = list({slot_of(GATEWAY_TENANT, "assistant", name) % partitions: name for name in names}.values())

    def write_across(self, cut):
        """Publish memories for these users, and call `cut` partway through."""
        for name in self.names:
            self.request("POST", "/memories", json={"user": name, "text": "Likes tea."})
        with closing(KafkaProducer(bootstrap_servers=self._cluster.servers.split(","))) as producer:
            for number in range(_EVENTS):
                name = self.names[number % len(self.names)]
                event = inbox_event(f"{name} {number}", user=name, text=str(number), tenant=GATEWAY_TENANT)
                producer.send(self._cluster.topic(INBOX), event, name.encode()).get(TIMEOUT)
                if number == _EVENTS * 3 // 4:
                    cut()

    def erase(self):
        """Erase these users, and register them so that the final check verifies the erasure."""

        def erase_one(name):
            until(lambda: self.request("DELETE", f"/people/{name}", headers={"idempotency-key": name})["done"], _LOOK)

        with ThreadPoolExecutor() as threads:
            list(threads.map(erase_one, self.names))
        self._load.leavers += self.names

    def close(self):
        self._http.close()

    def request(self, method, path, **options):
        send = partial(self._http.request, method, path, **options)
        return until(send, _LOOK, accept=lambda answer: answer.status_code not in {503, 504}).raise_for_status().json()


@contextmanager
def _cut_off(deployment, load, path, *, late=False):
    """Cut a network path for the duration of the block, then erase the users who had writes in flight."""
    leavers = Leavers(deployment, load)
    try:
        leavers.write_across(partial(path.cut, late=late))
        yield leavers
        leavers.erase()
    finally:
        path.heal()
        leavers.close()


def _time(condition, otherwise, since=None):
    """Wait for a condition, and return the seconds that it took."""
    began = since or time.monotonic()
    until(condition, _LOOK, explain=lambda: otherwise)
    return time.monotonic() - began


def cut_worker(role, server, deployment, load, *, late):
    """Disconnect a worker, and check that its peer takes over its partitions and later returns them."""
    victim, peer = (node for node in deployment.nodes if node.role == role)
    path = deployment.reroute(victim, server)
    deployment.settle()
    everything = dict.fromkeys(range(deployment.cluster.partitions), "works")

    with _cut_off(deployment, load, path, late=late):
        away = _time(lambda: peer.partitions() == everything, f"no {role} takes over", path.cut_at)
    return max(away, _time(lambda: deployment.is_settled(role), f"the {role} does not get its share back"))


def cut_gateway(role, server, deployment, load, *, late):
    """Disconnect a gateway, and check that its failed write is not applied after the user is erased."""
    path = deployment.reroute_gateway(server)
    chat = Chat(deployment)

    def time_recovery():
        seconds = _time(lambda: chat.post("/memories", text="Likes peanuts.").is_success, f"the {role} takes no write")
        return seconds + _time(chat.searches_by_meaning, f"the {role} does not search by meaning")

    time_recovery()
    with _cut_off(deployment, load, path, late=late) as leavers:
        discarded_at = time.monotonic() + _DISCARD_SECONDS
        status = chat.post("/memories", user=leavers.names[0], text="Has asthma.").status_code
        assert status in ({201} if server == "qdrant" else {503, 504}), f"a write got {status}"
        status = chat.ask("context").status_code
        assert status == (503 if server == "redis" else 200), f"a context got {status}"
        time.sleep(max(0, discarded_at - time.monotonic()))
    return time_recovery()


def cut_retention(role, server, deployment, load, *, late):
    """Disconnect the retention worker, and check that it then completes an erasure that no gateway knows about."""
    with deployment.run_another(role, server) as (node, path):
        until(lambda: node.live() and 'what="timers"' in node.metrics(), _LOOK)
        name = uuid.uuid4().hex
        with _cut_off(deployment, load, path, late=late) as leavers:
            leavers.request("POST", "/memories", json={"user": name, "text": "Rows."})
            asyncio.run(_request_erasure(deployment.cluster, name))
            time.sleep(_OUTAGE_SECONDS)

        read = partial(
            httpx.get, f"{deployment.gateways[1].url}/memories?user={name}", timeout=TIMEOUT, trust_env=False
        )
        return _time(lambda: read().json().get("items") == [], "retention erases nothing")


async def _request_erasure(cluster, user):
    slot = slot_of(GATEWAY_TENANT)
    command = ErasePerson(target=PersonTarget(user=user), parts=(Things(),))
    envelope = Envelope(str(uuid.uuid4()), GATEWAY_TENANT, "agent", slot, secrets.token_bytes(32), command)
    log = KafkaLog(cluster)
    try:
        await log.append(partition_of(slot, cluster.partitions), [encode_command(envelope)])
    finally:
        await log.close()


def cut_extraction(role, server, deployment, load, *, late):
    """Disconnect one of two extraction workers. They are idle, so only their partition assignments are checked."""
    model = {"extract_url": f"http://127.0.0.1:{free_port()}/v1", "extract_model": "none"}
    partitions = deployment.cluster.partitions

    def count_share(node):
        shares = re.findall(r"extraction works on partitions \[(.*?)\]", node.read_log())
        return len(shares[-1].split()) if shares else 0

    def is_shared():
        return count_share(victim) == count_share(peer) == partitions // 2

    with (
        deployment.run_another(role, server, **model) as (victim, path),
        deployment.run_another(role, server, **model) as (peer, _),
    ):
        until(is_shared, _LOOK)
        with _cut_off(deployment, load, path, late=late):
            away = _time(lambda: count_share(peer) == partitions, f"no {role} worker takes over", path.cut_at)
        return max(away, _time(is_shared, f"the {role} worker does not get its share back"))


def cut_audit(role, server, deployment, load, *, late):
    """Disconnect the audit worker, and check that it resumes signing afterwards."""
    before = deployment.heads()
    with deployment.run_another(role, server, audit_every="2") as (_, path):
        until(lambda: deployment.heads() > before, _LOOK)
        with _cut_off(deployment, load, path, late=late):
            time.sleep(_OUTAGE_SECONDS)
        before = deployment.heads()
        return _time(lambda: deployment.heads() > before, "the auditor signs no heads")


_ROLES = {
    "gateway": (cut_gateway, "kafka", "redis", "qdrant"),
    "router": (cut_worker, "kafka", "redis"),
    "sequencer": (cut_worker, "kafka"),
    "projector": (cut_worker, "kafka", "redis"),
    "vectors": (cut_worker, "kafka", "redis", "qdrant"),
    "retention": (cut_retention, "kafka", "redis", "qdrant"),
    "extraction": (cut_extraction, "kafka", "redis"),
    "audit": (cut_audit, "kafka"),
}
_IN_NETWORK_LAB = {"router", "sequencer", "projector"}
"""`make network` cuts these roles off, but it cannot deliver a request after its sender has given up."""


def _list_deliveries(role):
    """Return the values of `late` with which a cut runs."""
    if role == "gateway":  # The guarantees allow a gateway's late writes to be stored.
        return [False]
    return [True] if role in _IN_NETWORK_LAB else [False, True]


CUTS = {
    f"cut_{role}_{server}{'_late' if late else ''}": partial(act, role, server, late=late)
    for role, (act, *servers) in _ROLES.items()
    for server in servers
    for late in _list_deliveries(role)
}
