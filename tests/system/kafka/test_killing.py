"""Run a selection of the kill scenarios once under load. `make kill` runs all of them, and prints timings."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing

import httpx
import pytest
from kafka import KafkaAdminClient

from mnemolog import Publisher, TurnEvent
from tests.support import qdrants
from tests.support.brokers import Kafka
from tests.support.killing.matrix import ACTS, strike
from tests.support.killing.processes import Deployment
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
RATE = 30
"""Commands per second, low enough for a slow machine. `make kill` uses 220."""


@pytest.fixture(scope="module")
def deployment(kafka: Kafka, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """Return two processes of each role and two gateways on four partitions, with a Qdrant that can be killed."""
    redis, qdrant = RedisServer(), qdrants.killable()
    folder = tmp_path_factory.mktemp("killing")
    with Deployment(kafka, redis, folder, ("router", "sequencer", "projector"), qdrant) as running:
        yield running
    redis.remove()
    qdrant.remove()


@pytest.mark.parametrize(
    "kind", ["router", "sequencer", "projector", "vectors", "gateway", "freeze", "redis", "qdrant", "offsets"]
)
def test_guarantee_9_killing_freezing_or_restarting_a_process_under_load_loses_and_duplicates_nothing(
    deployment: Deployment, kind: str, record_property: Callable[[str, object], None]
) -> None:
    """Every acknowledged write is stored once, and the views match a fold of the log."""
    still, rate, facts = strike(deployment, ACTS[kind], RATE)
    record_property("standstill_seconds", round(still, 1))
    record_property("commands_per_second", round(rate))
    assert facts > 0


def test_a_projector_that_is_cut_off_from_redis_hands_over_and_its_late_writes_do_no_harm(
    deployment: Deployment,
) -> None:
    strike(deployment, ACTS["cut_projector_redis_late"], RATE // 2)


def test_published_messages_are_embedded_without_waiting_for_a_search(deployment: Deployment) -> None:
    cluster = deployment.cluster
    with Publisher(
        cluster.servers, tenant="shops", actor="agent/shop", topic_prefix=cluster.prefix, inbox=False
    ) as publisher:
        for number in range(80):
            message = {"role": "user", "text": f"Parcel {number} has arrived."}
            publisher.publish(TurnEvent(agent="shop", user="ann", conversation="chat", messages=[message]))

    url = f"{deployment.qdrant.url}/collections/{deployment.app}-memories/points/count"
    query = {"filter": {"must": [{"key": "tenant", "match": {"value": "shops"}}]}}
    with httpx.Client(trust_env=False, timeout=60) as http:
        until(lambda: http.post(url, json=query).json()["result"]["count"], 1, accept=lambda count: count == 80)


def test_each_role_has_its_own_kafka_client_id(deployment: Deployment) -> None:
    with closing(KafkaAdminClient(bootstrap_servers=deployment.cluster.servers)) as admin:
        groups = admin.describe_groups([deployment.cluster.group(role) for role in ("router", "sequencer")])
    client_ids = {member["client_id"] for group in groups.values() for member in group["members"]}
    assert client_ids == {"mnemolog-router", "mnemolog-sequencer"}
