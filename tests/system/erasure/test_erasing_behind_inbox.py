"""An erasure does not wait for a blocked inbox, yet covers exactly the records acknowledged before it."""

import re
import uuid

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions

from mnemolog.domain.values.topics import INBOX
from tests.support.publishing import inbox_event
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system
PARTITION = 4
"""A partition number that exists only in the inbox topic."""


@pytest.fixture
def stack(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    admin = AdminClient({"bootstrap.servers": cluster.servers, "log_level": 0})
    admin.create_partitions([NewPartitions(cluster.topic(INBOX), PARTITION + 1)])[cluster.topic(INBOX)].result(60)
    until(lambda: len(admin.list_topics(timeout=60).topics[cluster.topic(INBOX)].partitions) > PARTITION)
    with Stack(cluster, redis.url, tmp_path, write_wait=60) as stack:
        stack.worker, stack.gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        stack.worker.wait_ready()
        stack.gateway.wait_ready()
        yield stack


def publish(stack, *values, producer=None, partition=PARTITION):
    producer = producer or Producer({"bootstrap.servers": stack.cluster.servers, "log_level": 0})
    for value in values:
        producer.produce(stack.cluster.topic(INBOX), value, partition=partition)
    assert producer.flush(60) == 0


def hold_up_inbox(stack, partition=PARTITION):
    transaction = {"transactional.id": uuid.uuid4().hex, "transaction.timeout.ms": 600_000}
    job = Producer({"bootstrap.servers": stack.cluster.servers, "log_level": 0} | transaction)
    job.init_transactions(60)
    job.begin_transaction()
    publish(stack, inbox_event("job", tenant="other"), producer=job, partition=partition)
    return job


def memory_event(user, text):
    return inbox_event(uuid.uuid4().hex, user=user, text=text, tenant="local")


def message_event(user, group, text):
    data = {
        "target": {"agent": "assistant", "invoker": user, "group": group},
        "parts": [{"role": "USER", "content": text}],
    }
    return inbox_event(uuid.uuid4().hex, type="message.add-message.v1", tenant="local", data=data)


def read_texts(http):
    return sorted(
        row["content"] for kind in ("memories", "messages") for row in http.get(f"/v1/{kind}").json()["value"]
    )


def test_guarantee_7_erasing_people_owners_and_conversations_covers_waiting_inbox_records(stack):
    http = stack.gateway.http
    http.post("/memories", json={"user": "ann", "text": "gone: stored"}).raise_for_status()
    said = {"user": "eve", "messages": [{"role": "user", "text": "held"}]}
    http.post("/conversations/trip/messages", json=said).raise_for_status()
    http.put("/people/eve/hold", json={}).raise_for_status()
    job = hold_up_inbox(stack)
    publish(stack, message_event("eve", "trip", "held, too"))
    assert http.delete("/conversations/trip?user=eve").status_code == 409
    http.delete("/people/eve/hold").raise_for_status()
    publish(stack, *(memory_event(user, "gone: waited") for user in ("ann", "cem", "dora")), b"unreadable")
    publish(stack, message_event("ann", "trip", "gone: said"), message_event("bob", "trip", "gone: said"))
    publish(stack, message_event("bob", "work", "another conversation"), memory_event("bob", "another person"))

    erased = http.delete("/people/ann", headers={"idempotency-key": "1"}).json()
    assert (erased["done"], erased["erased"]["agents"]) == (False, 1)
    assert read_texts(http) == ["held"]
    assert http.delete("/people/cem").status_code == 202, "a person of whom only the inbox knows"
    assert http.delete("/conversations/trip?user=bob").status_code == 204
    owner = {"kind": "owner", "agentID": "assistant", "invokerID": "dora"}
    http.post("/v1/admin/erasures", json=owner).raise_for_status()
    http.post("/memories", json={"user": "ann", "text": "later by HTTP"}).raise_for_status()
    publish(stack, memory_event("ann", "later by the inbox"), message_event("bob", "trip", "later said"))
    assert http.get(f"/audit/erasures/{erased['id']}").json()["reason"] == "lag"
    metrics = {"url": "/metrics", "headers": {"authorization": "Bearer figures"}}
    until(lambda: "mnemolog_erasures_waiting 4.0" in stack.worker.http.get(**metrics).text, pause=0.5)

    stack.gateway.stop()  # The retention worker must now finish the erasures.
    job.commit_transaction(60)
    http = stack.start("serve", "--no-auth").wait_ready().http
    kept = [
        "another conversation",
        "another person",
        "held",
        "held, too",
        "later by HTTP",
        "later by the inbox",
        "later said",
    ]
    until(lambda: read_texts(http) == kept, pause=0.5)
    until(lambda: http.delete("/people/ann", headers={"idempotency-key": "1"}).json()["done"], pause=0.5)
    assert read_texts(http) == kept
    assert f"{INBOX}@{PARTITION}@" in stack.run("topics", "dead-letters")
    stack.run("topics", "check")
    stack.run("audit", "verify", "--jobs", "1")


def test_guarantee_7_forwarded_records_are_erased_while_another_partition_is_blocked(stack):
    http = stack.gateway.http
    short_job, long_job = hold_up_inbox(stack), hold_up_inbox(stack, partition=0)
    publish(stack, memory_event("ann", "gone"), message_event("bob", "trip", "gone"), memory_event("cem", "stays"))
    publish(stack, memory_event("ann", "gone, too"), memory_event("cem", "stays, too"), partition=0)
    erasure = http.delete("/people/ann").json()["id"]
    assert http.delete("/conversations/trip?user=bob").status_code == 204

    short_job.abort_transaction(60)
    until(lambda: read_texts(http) == ["stays"], pause=0.5)
    assert http.get(f"/audit/erasures/{erasure}").json()["reason"] == "lag"

    def read_router_metric(name):
        page = stack.worker.http.get("/metrics", headers={"authorization": "Bearer figures"}).text
        return float(re.search(rf'mnemolog_{name}{{partition="0",role="router"}} (\S+)', page)[1])

    until(lambda: read_router_metric("gap_records") == 3 and read_router_metric("lag_seconds") > 12, pause=0.5)
    long_job.abort_transaction(60)
    until(lambda: read_texts(http) == ["stays", "stays, too"], pause=0.5)
    until(lambda: read_router_metric("gap_records") == 0 and read_router_metric("lag_seconds") < 10, pause=0.5)
    until(lambda: http.get(f"/audit/erasures/{erasure}").json()["state"] != "hiding", pause=0.5)


def test_guarantee_7_erasure_covers_a_queued_record_that_updates_a_newer_memory(stack):
    def put_event(key, text):
        data = {"target": {"agent": "assistant", "invoker": "ann", "key": key}, "parts": [{"content": text}]}
        return inbox_event(uuid.uuid4().hex, type="memory.put-memory.v1", tenant="local", data=data)

    http = stack.gateway.http
    job = hold_up_inbox(stack)
    publish(stack, put_event("diet", "gone"), put_event("home", "gone"))
    erasure = http.delete("/people/ann").json()["id"]
    diet = {"user": "ann", "key": "diet", "text": "later"}
    assert http.post("/memories", json=diet).status_code == 503
    publish(stack, put_event("home", "has the erased text in its history"), put_event("work", "later still"))
    job.commit_transaction(60)
    until(lambda: http.get(f"/audit/erasures/{erasure}").json()["state"] != "hiding", pause=0.5)
    until(lambda: read_texts(http) == ["later still"], pause=0.5)
    until(lambda: http.post("/memories", json=diet).status_code == 201, pause=0.5)


def test_guarantee_7_deleting_a_session_covers_its_waiting_events_and_no_others(stack):
    def click(session, kind):
        data = {"user": "ann", "session": session, "type": kind}
        return inbox_event(uuid.uuid4().hex, type="events.add.v1", tenant="local", data=data)

    def read_types():
        return sorted(event["type"] for event in http.get("/events?user=ann").json()["items"])

    http = stack.gateway.http
    http.post("/events", json={"user": "ann", "session": "cart", "type": "gone"}).raise_for_status()
    job = hold_up_inbox(stack)
    publish(
        stack, click("cart", "gone"), click("unborn", "gone"), click("order", "stays"), memory_event("ann", "stays")
    )
    for session in ("cart", "unborn"):
        assert http.delete(f"/sessions/{session}?user=ann", headers={"idempotency-key": "1"}).status_code == 204
    publish(stack, click("cart", "later"))

    job.abort_transaction(60)
    until(lambda: read_types() == ["later", "stays"], pause=0.5)
    until(lambda: "in progress" not in stack.run("retention", "status"))
    assert (read_types(), read_texts(http)) == (["later", "stays"], ["stays"])


def test_erasure_status_reports_waiting_for_the_inbox_and_then_for_a_hold(stack):
    http = stack.gateway.http
    job = hold_up_inbox(stack)
    publish(stack, memory_event("ann", "waited"))
    erasure = http.delete("/people/ann").json()["id"]
    assert "local: 1 erasure in progress" in stack.run("retention", "status")
    http.post("/memories", json={"user": "ann", "text": "later"}).raise_for_status()
    http.put("/people/ann/hold", json={}).raise_for_status()
    job.abort_transaction(60)
    until(lambda: http.get(f"/audit/erasures/{erasure}").json()["reason"] == "hold", pause=0.5)
    assert read_texts(http) == ["later", "waited"]
    http.delete("/people/ann/hold").raise_for_status()
    until(lambda: read_texts(http) == ["later"], pause=0.5)
    until(lambda: "in progress" not in stack.run("retention", "status"))


def test_guarantee_7_erasing_a_tenant_covers_waiting_inbox_records_and_spares_later_ones(stack):
    http = stack.gateway.http
    job = hold_up_inbox(stack)
    publish(stack, memory_event("ann", "gone"), message_event("bob", "trip", "gone"))

    def erase():
        return http.post("/v1/admin/erasures", json={"kind": "tenant"}, headers={"idempotency-key": "1"}).json()

    assert erase()["reason"] == "lag"
    publish(stack, memory_event("ann", "later"))
    job.abort_transaction(60)
    until(lambda: erase()["done"], pause=0.5)
    until(lambda: read_texts(http) == ["later"], pause=0.5)
