"""A nearly full Redis reports its state, rejects additions, and can be emptied by erasing."""

import re
import secrets
from contextlib import closing

import pytest
from kafka import KafkaProducer
from redis import Redis

from mnemolog import Publisher
from mnemolog.domain.events import cloud_event
from mnemolog.domain.values.topics import INBOX
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
LIMIT = 50 << 20
BACKLOG = 350
"""Enough 40 kB events to exceed the free quarter of the limit."""


def make_texts(count):
    return [secrets.token_hex(2_000) for _ in range(count)]


class Site:
    """A worker and a gateway on a Redis with a low memory limit."""

    def __init__(self, stack, redis):
        self.stack, self.redis = stack, redis
        self.worker = stack.start("worker", "all")
        self.gateway = stack.start("serve", "--no-auth").wait_ready()
        self.worker.wait_ready()
        self.http = self.gateway.http
        assert self.say("ann").is_success
        redis.config_set("maxmemory", LIMIT)
        self.fill_to(0.76)

    def say(self, user):
        messages = [{"role": "user", "text": text} for text in make_texts(10)]
        return self.http.post("/conversations/chat/messages", json={"user": user, "messages": messages})

    def has_messages(self, user):
        page = self.http.get("/conversations/chat/messages", params={"user": user, "limit": 1})
        return bool(page.json().get("items"))

    def count_messages(self, user):
        (conversation,) = self.http.get("/conversations", params={"user": user}).json()["items"]
        return conversation["messages"]

    def read_ratio(self):
        metrics = self.http.get("/metrics", headers={"authorization": "Bearer figures"}).text
        return float(re.search(r'^mnemolog_store_used_ratio\{resource="memory"\} (\S+)', metrics, re.MULTILINE)[1])

    def fill_to(self, ratio):
        """Fill Redis with dummy keys up to `ratio`, ignoring temporary spikes in its buffers."""
        used = min(self.redis.info("memory")["used_memory"] for _ in range(300))
        for _ in range(round(ratio * LIMIT - used) >> 16):
            self.redis.setrange(f"ballast-{secrets.token_hex(4)}", 65_000, "x")

    def has_refused_a_write(self):
        return "errorstat_OOM" in self.redis.info("errorstats")


@pytest.fixture
def site(kafka, redis, tmp_path):
    with Stack(kafka.topics(2), redis.url, tmp_path, write_wait=55) as stack, Redis.from_url(redis.url) as client:
        yield Site(stack, client)


def make_event(kind, user, *parts):
    target = {"agent": "assistant", "invoker": user, "group": "chat"}
    return cloud_event.encode_event(secrets.token_hex(8), kind, target, parts, source="test", tenant="local")


def make_addition(user):
    return make_event("message.add-messages.v1", user, *({"role": "USER", "content": text} for text in make_texts(10)))


def test_guarantee_7_a_full_store_refuses_additions_and_can_be_emptied(site):
    until(lambda: 0.7 < site.read_ratio() < 0.89)  # The gateway caches its measurement briefly.
    refusal = next(answer for _ in range(1_000) if not (answer := site.say("bob")).is_success)
    assert refusal.status_code == 503, refusal.text
    assert "the state store is full" in refusal.text
    assert refusal.headers["retry-after"] == "60", "or the Python client would retry for a minute"

    site.fill_to(0.93)
    until(lambda: site.read_ratio() > 0.9)
    until(lambda: "is full" in site.gateway.read_health().get("reasons", {}).get("writes", ""))
    assert site.gateway.read_health()["status"] == "ready"
    headers = {"content-type": "application/cloudevents+json"}
    published = site.http.post("/commands", content=make_addition("cem"), headers=headers)
    assert (published.status_code, "is full" in published.text) == (503, True)
    assert site.http.post("/memories", json={"user": "cem", "text": "likes tea"}).status_code == 503
    assert site.has_messages("ann")
    assert site.http.post("/context", json={"user": "ann", "query": "tea"}).is_success
    assert site.stack.run("tokens", "create", "--tenant", "acme")
    site.stack.run("retention", "sweep")
    site.stack.start("serve", "--no-auth").wait_ready()

    assert site.http.delete("/people/bob?user=bob").is_success
    assert not site.has_messages("bob")
    until(lambda: site.say("cem").is_success, pause=0.5)
    assert not site.has_refused_a_write()
    assert_audit_passed(site.stack.run("audit", "verify"))


def test_a_backlog_waits_in_the_inbox_until_there_is_room(site):
    """Without backpressure, the router could forward the whole backlog before any of it reached the views."""
    cluster = site.stack.cluster
    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:

        def publish(*events):
            for event in events:
                producer.send(cluster.topic(INBOX), event, partition=0)
            producer.flush()

        publish(*(make_addition("bob") for _ in range(BACKLOG)), make_addition("last"))
        until(lambda: "is full" in str(site.worker.read_health()), pause=0.5, timeout=240)
        assert not site.has_messages("last")
        site.fill_to(0.93)
        producer.send(cluster.topic(INBOX), make_event("message.delete-conversation.v1", "ann"), partition=1).get(60)
        until(lambda: not site.has_messages("ann"), pause=0.5)
    assert not site.has_refused_a_write()

    site.redis.config_set("maxmemory", 200 << 20)
    until(lambda: site.has_messages("last") and site.count_messages("bob") == 10 * BACKLOG, pause=0.5, timeout=240)


def test_a_projector_that_stalls_below_the_limit_is_reported(site):
    """A command published directly to Kafka bypasses the capacity check, and exceeds the store's free space."""
    site.redis.delete(*site.redis.keys("ballast-*"))
    limit = site.redis.info("memory")["used_memory"] + (2 << 20)
    site.redis.config_set("maxmemory", limit)

    cluster = site.stack.cluster
    messages = [{"role": "assistant", "text": secrets.token_hex(20_000)} for _ in range(95)]
    with Publisher(
        cluster.servers, tenant="local", actor="agent/x", topic_prefix=cluster.prefix, inbox=False
    ) as direct:
        direct.publish("conversations.add.v1", {"user": "bob", "conversation": "chat", "messages": messages})

    until(lambda: "Enlarge the store" in site.gateway.read_health().get("reasons", {}).get("writes", ""))
    until(lambda: site.redis.info("memory")["used_memory"] < 0.85 * limit)
    assert site.read_ratio() == 1
    assert site.say("cem").status_code == 503

    site.redis.config_set("maxmemory", 200 << 20)
    until(lambda: "reasons" not in site.gateway.read_health() and site.has_messages("bob"), pause=0.5)
    assert site.read_ratio() < 0.5


def test_a_rebuild_that_does_not_fit_frees_its_space(site):
    for _ in range(100):
        site.say("bob").raise_for_status()
    site.fill_to(0.86)
    site.stack.run("projections", "rebuild", code=1)
    assert not site.redis.keys("*mnemolog:v*:2:*")
    assert site.http.delete("/people/bob?user=bob").is_success
    until(lambda: site.read_ratio() < 0.82, pause=0.5)
    assert "version 2 is live" in site.stack.run("projections", "rebuild")
