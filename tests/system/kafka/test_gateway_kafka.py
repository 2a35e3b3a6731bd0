"""Gateways on real Kafka and Redis either show each other's writes or report an error."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest

from mnemolog import AsyncMemory, AsyncPublisher, Memory, MemoryEvent, Publisher
from mnemolog.cli.main import main
from mnemolog.client import NotAllowed
from mnemolog.cluster.connection import ClusterConnections
from mnemolog.domain.values.errors import Unavailable
from mnemolog.process.server_process import ServerProcess
from mnemolog.settings.loading import load
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support import sample_commands
from tests.support.brokers import Kafka
from tests.support.redis_servers import RedisServer
from tests.support.system.gateways import Workers, gateway, surround
from tests.support.system.reading import write
from tests.support.system.sequencers import envelope, story
from tests.support.waiting import until

pytestmark = pytest.mark.system


@dataclass
class Deployment:
    """Two gateways and their backing services."""

    kafka: Kafka
    cluster: Cluster
    redis: RedisServer
    workers: Workers
    one: ServerProcess
    other: ServerProcess

    def operate(self, *arguments: str) -> Any:
        printed = io.StringIO()
        with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(printed):
            surround(patch, self.cluster, self.redis.url)
            assert main([*arguments, "--json"]) == 0, printed.getvalue()
        return json.loads(printed.getvalue())

    def ready(self) -> None:
        """Wait until both gateways are ready."""
        self.one.wait_ready(60)
        self.other.wait_ready(60)


@dataclass
class Caller:
    """An authenticated client of one tenant, which can use either gateway."""

    one: httpx.Client
    other: httpx.Client

    def add(self, content: str, *, on: httpx.Client | None = None, key: str = "", agent: str = "a") -> httpx.Response:
        """Add a memory."""
        body = {"agentID": agent, "invokerID": "i", "content": content}
        return (on or self.one).post("/v1/memories", json=body, headers={"Idempotency-Key": key} if key else {})


@pytest.fixture(scope="module")
def deployment(kafka: Kafka, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    base, redis, cluster = tmp_path_factory.mktemp("gateways"), RedisServer(), kafka.topics(4)
    with contextlib.ExitStack() as stack:
        stack.callback(redis.remove)
        workers = stack.enter_context(Workers(cluster, redis.url))
        one, other = (
            stack.enter_context(gateway(base / name, cluster, redis.url, write_wait="5")) for name in ("one", "other")
        )
        found = Deployment(kafka, cluster, redis, workers, one, other)
        found.ready()
        yield found


@pytest.fixture
def caller(deployment: Deployment, tenant: str) -> Iterator[Caller]:
    """Return a client for a new tenant, with a token from the first gateway."""
    made = deployment.operate("clients", "create", "--tenant", tenant)
    form = {"grant_type": "client_credentials", "client_id": made["id"], "client_secret": made["secret"]}
    token = httpx.post(f"{deployment.one.url}/oauth/token", data=form, trust_env=False).json()["access_token"]
    headers = {"Authorization": f"Bearer {token}"}
    with (
        httpx.Client(base_url=deployment.one.url, headers=headers, trust_env=False, timeout=30) as one,
        httpx.Client(base_url=deployment.other.url, headers=headers, trust_env=False, timeout=30) as other,
    ):
        yield Caller(one, other)


def test_reads_fail_after_a_redis_flush_until_it_is_refilled(deployment: Deployment, caller: Caller) -> None:
    """Reads return 503 on /v1 and 500 on /api/v2, never an empty list."""
    kept = [caller.add(f"kept {number}").json()["id"] for number in range(5)]
    token = deployment.operate("tokens", "create", "--tenant", "t", "--user", "u")["token"]
    headers = {"Authorization": f"Token {token}"}
    for client in (caller.one, caller.other):
        assert len(client.get("/v1/memories").json()["value"]) == len(kept)
    deployment.workers.pause()
    try:
        deployment.redis.flush()
        for client in (caller.one, caller.other):
            assert client.get("/v1/memories").status_code == 503
            assert client.get("/v1/memories/$count").status_code in {404, 503}
            spaces = httpx.get(f"{client.base_url}/api/v2/memory/", headers=headers, trust_env=False)
            assert spaces.status_code == 500
            unready = client.get("/health/ready")
            assert (unready.status_code, list(unready.json()["reasons"])) == (503, ["store"])
    finally:
        deployment.workers.resume()
    deployment.ready()
    for client in (caller.one, caller.other):
        assert _list_when_refilled(client) == kept


@story
async def test_a_gateway_notices_the_loss_of_a_partition_that_it_never_read(kafka, monkeypatch):
    """An idle gateway learns of a partition's first write from the outcome topic, and then tracks its checkpoint."""
    cluster, redis = await asyncio.to_thread(kafka.topics, 1), RedisServer()
    surround(monkeypatch, cluster, redis.url)
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(redis.remove)
        idle, writer = [await stack.enter_async_context(ClusterConnections(load({}))) for _ in range(2)]
        await idle.commands._outcomes.wait_until_listening()
        with Workers(cluster, redis.url):
            await writer.commands.submit(envelope(sample_commands.add_memory()))
        await asyncio.to_thread(until, lambda: idle.store._seen[0] > 0)
        redis.flush()
        with pytest.raises(Unavailable, match="being refilled"):
            await idle.store.count(0, "any")


def test_a_write_through_one_gateway_is_immediately_visible_through_the_other(caller: Caller) -> None:
    """Guarantee 5 across gateways, including cross-partition lists and semantic search."""
    for number in range(12):
        added = caller.add(f"text number {number}", agent=f"agent-{number}")
        assert added.status_code == 201, added.text
        token = {"Mnemolog-Position": added.headers["mnemolog-position"]}
        assert caller.other.get(f"/v1/memories({added.json()['id']})", headers=token).status_code == 200
        listed = caller.other.get("/v1/memories", params={"$count": "true"}).json()
        assert [row["content"] for row in listed["value"]] == [f"text number {n}" for n in range(number + 1)]
        query = {"agentID": f"agent-{number}", "invokerID": "i", "query": f"text number {number}", "threshold": 0.9}
        found = caller.other.post("/v1/memories/search", json=query)
        assert [row["id"] for row in found.json()["value"]] == [added.json()["id"]], found.text


def test_guarantee_5_none_of_200_reads_after_wait_visible_is_stale(deployment, tenant):
    """Five times, pause the projectors and write to 20 users, then read each user through both gateways."""
    token = deployment.operate("tokens", "create", "--tenant", tenant)["token"]
    cluster, users = deployment.cluster, [f"user-{number}" for number in range(20)]

    with (
        Publisher(
            cluster.servers, tenant=tenant, actor="agent/shop", topic_prefix=cluster.prefix, inbox=False
        ) as publisher,
        Memory(deployment.one.url, token=token) as one,
        Memory(deployment.other.url, token=token) as other,
        ThreadPoolExecutor(len(users)) as pool,
    ):

        def wait_and_count(user, receipt):
            one.wait_visible(receipt)
            return other.count(user=user), one.count(user=user)

        one.add_many({"user": user, "text": "Likes tea."} for user in users)
        for stored in range(1, 6):
            deployment.workers.pause()
            try:
                receipts = [publisher.publish(MemoryEvent(user=user, text="Likes tea.")) for user in users]
                list(pool.map(publisher.outcome, receipts))
                assert other.count(user=users[0]) == stored, "a read without the call is stale"
                reads = [pool.submit(wait_and_count, *pair) for pair in zip(users, receipts, strict=True)]
                assert not wait(reads, timeout=0.2).done
            finally:
                deployment.workers.resume()
            assert {read.result() for read in reads} == {(stored + 1, stored + 1)}


@story
async def test_tasks_publish_to_kafka_in_order_and_read_their_writes(deployment, tenant):
    token = (await asyncio.to_thread(deployment.operate, "tokens", "create", "--tenant", tenant))["token"]
    cluster = deployment.cluster
    # Each event expects the previous version, so reordering would be rejected.
    events = [MemoryEvent(user="ann", key="count", text=str(number), expected=number) for number in range(40)]

    async with (
        AsyncPublisher(
            cluster.servers, tenant=tenant, actor="agent/shop", topic_prefix=cluster.prefix, inbox=False
        ) as publisher,
        AsyncMemory(deployment.other.url, token=token) as memory,
    ):
        receipts = await asyncio.gather(*map(publisher.publish, events))
        await asyncio.gather(*map(publisher.outcome, receipts))
        await memory.wait_visible(*receipts)
        assert [entry.text for entry in await memory.list(user="ann")] == [events[-1].text]


def test_client_publisher_enforces_token_permissions_and_writes_are_immediately_visible(deployment, tenant):
    token = deployment.operate("tokens", "create", "--tenant", tenant, "--user", "ann")["token"]

    with Memory(deployment.one.url, token=lambda: token) as one, Memory(deployment.other.url, token=token) as other:
        publisher = one.publisher()
        own, foreign = [publisher.publish(MemoryEvent(user=user, text="Likes tea.")) for user in ("ann", "bob")]
        publisher.outcome(own)
        assert other.count() == 1
        with pytest.raises(NotAllowed):
            publisher.outcome(foreign)
        with pytest.raises(Unavailable, match="1 command was not acknowledged"):
            publisher.flush()


def test_an_early_search_waits_for_the_model_to_load(deployment: Deployment, caller: Caller, tmp_path: Path) -> None:
    kept = caller.add("Clouds block sunlight").json()["id"]
    query = {"agentID": "a", "invokerID": "i", "query": "sunlight", "threshold": 0.3}
    more = {"model": "all-MiniLM-L6-v2", "models": str(tmp_path / "models"), "search_wait": "60"}
    with (
        gateway(tmp_path / "new", deployment.cluster, deployment.redis.url, **more) as new,
        httpx.Client(base_url=new.url, headers=caller.one.headers, trust_env=False, timeout=90) as on,
    ):
        until(lambda: "search" in on.get("/health/ready").json().get("reasons", ["search"]), 0.02)
        found = on.post("/v1/memories/search", json=query)
    assert [row["id"] for row in found.json()["value"]] == [kept], found.text


def test_a_retry_on_another_gateway_returns_the_first_acceptance(caller: Caller) -> None:
    first = caller.add("once", key="k-1")
    again = caller.add("once", key="k-1", on=caller.other)
    assert (first.status_code, again.status_code, again.json()["id"]) == (201, 201, first.json()["id"])
    assert caller.add("something else", key="k-1", on=caller.other).status_code == 422
    assert len(caller.other.get("/v1/memories").json()["value"]) == 1


def test_reusing_a_key_concurrently_with_different_bodies_rejects_one_with_422(caller: Caller) -> None:
    for round_ in range(5):
        with ThreadPoolExecutor(2) as threads:
            pair = [
                threads.submit(caller.add, text, key=f"same-{round_}", on=on)
                for text, on in (("left", caller.one), ("right", caller.other))
            ]
            left, right = (future.result() for future in pair)
        assert sorted([left.status_code, right.status_code]) == [201, 422], (left.text, right.text)
        accepted = left if left.status_code == 201 else right
        shown = caller.one.get(f"/v1/memories({accepted.json()['id']})").json()["content"]
        assert shown == ("left" if accepted is left else "right")


def test_a_revoked_credential_is_rejected_by_every_gateway_at_once(deployment: Deployment, tenant: str) -> None:
    made = deployment.operate("tokens", "create", "--tenant", tenant, "--user", "ann")
    assert made["id"] in {row["id"] for row in deployment.operate("tokens", "list")}
    headers = {"Authorization": f"Token {made['token']}"}
    addresses = [f"{process.url}/api/v2/memory/" for process in (deployment.one, deployment.other)]
    assert [httpx.get(address, headers=headers, trust_env=False).status_code for address in addresses] == [200, 200]
    deployment.operate("tokens", "revoke", made["id"])
    assert [httpx.get(address, headers=headers, trust_env=False).status_code for address in addresses] == [401, 401]


def test_guarantee_7_a_session_hidden_through_one_gateway_is_hidden_on_the_other(
    deployment: Deployment, tenant: str
) -> None:
    """Retrying an earlier write must not restore the deleted session."""
    token = deployment.operate("tokens", "create", "--tenant", tenant, "--user", "ann")["token"]
    headers = {"Authorization": f"Token {token}"}
    with (
        httpx.Client(base_url=deployment.one.url, headers=headers, trust_env=False, timeout=30) as one,
        httpx.Client(base_url=deployment.other.url, headers=headers, trust_env=False, timeout=30) as other,
    ):
        space = one.post("/api/v2/memory/new/", json={}).json()["memorySpaceId"]
        sessions = f"/api/v2/memory/{space}/sessions/"
        event = {"body": {"content": "said"}, "emitter": {"type": "user", "id": "ann"}}
        key = {"Idempotency-Key": "once"}
        for _ in range(5):
            session = f"{sessions}{one.post(sessions, json={'participants': ['ann']}).json()['id']}/"
            assert other.post(f"{session}events/", json=event, headers=key).is_success
            assert one.delete(session).status_code == 204
            for path in (session, f"{session}events/"):
                assert other.get(path).status_code == 404
            assert other.get(sessions).json()["total"] == 0
            assert other.post(f"{session}events/", json=event, headers=key).status_code in {404, 422}
            assert one.get(sessions).json()["total"] == 0
            key = {"Idempotency-Key": f"once for {session}"}


def test_write_that_is_not_projected_in_time_returns_504_and_can_be_retried(
    deployment: Deployment, caller: Caller
) -> None:
    deployment.workers.pause()
    try:
        late = caller.add("late", key="k-late")
    finally:
        deployment.workers.resume()
    assert late.status_code == 504, late.text
    assert "Idempotency-Key" in late.text
    again = caller.add("late", key="k-late", on=caller.other)
    assert again.status_code == 201, again.text
    assert [row["id"] for row in caller.one.get("/v1/memories").json()["value"]] == [again.json()["id"]]


def test_gateways_recover_after_redis_and_kafka_restart(deployment: Deployment, caller: Caller) -> None:
    """Redis and then Kafka are killed and restarted, and no write is lost."""
    before = [caller.add("before", on=on).json()["id"] for on in (caller.one, caller.other)]
    deployment.redis.restart()
    before += [_sooner_or_later(caller, on, "redis").json()["id"] for on in (caller.one, caller.other)]
    broker = deployment.kafka.broker
    if broker is not None:
        broker.kill()
        assert caller.add("into the void").status_code == 504
        until(lambda: "writes" in caller.other.get("/health/ready").json().get("reasons", ()), pause=0.5)
        assert caller.other.get("/health/ready").status_code == 200
        assert caller.other.get(f"/v1/memories({before[0]})").status_code == 200
        broker.start()
        before += [_sooner_or_later(caller, on, "kafka").json()["id"] for on in (caller.one, caller.other)]
    deployment.ready()
    assert set(_list_when_refilled(caller.other)) >= set(before)


def _list_when_refilled(client: httpx.Client) -> list[str]:
    """Return the ids from the first successful list. A list needs all partitions, but readiness needs only one."""
    return [row["id"] for row in write(client, "GET", "/v1/memories")["value"]]


def _sooner_or_later(caller: Caller, on: httpx.Client, text: str) -> httpx.Response:
    key = f"{text} {on.base_url}"
    answer = until(lambda: caller.add(text, key=key, on=on), 0.2, accept=lambda got: got.status_code not in {503, 504})
    assert answer.status_code == 201, answer.text
    return answer


def test_the_latency_from_write_to_readable_is_printed(caller: Caller, record_property: Any) -> None:
    took = []
    for number in range(150):
        begun = time.perf_counter()
        assert caller.add(f"text {number}", agent=f"a{number % 8}").status_code == 201
        took.append(1_000 * (time.perf_counter() - begun))
    took.sort()
    figures = f"write to readable: p50 {took[75]:.1f} ms, p99 {took[148]:.1f} ms"
    record_property("write to readable", figures)
    print(figures)  # noqa: T201 -- printing the figures is the purpose
