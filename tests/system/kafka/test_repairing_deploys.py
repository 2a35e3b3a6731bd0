"""On Kafka, a repair covers the events that are still in the inbox, and those that were rejected."""

import json
from contextlib import closing

import pytest
from kafka import KafkaProducer

from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.client import NotFound, Unavailable
from mnemolog.domain.values.topics import INBOX
from tests.support.publishing import inbox_event
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]


def reject(producer, cluster, identifier, user, text):
    data = {"user": user, "text": text, "channel": "web"}
    event = inbox_event(identifier, type="memories.add.v1", tenant="local", data=data)
    producer.send(cluster.topic(INBOX), event, user.encode()).get(60)


def test_repairs_cover_the_backlog_and_rejected_events(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    with Stack(cluster, redis.url, tmp_path) as stack:
        for role in ("sequencer", "projector"):
            stack.start("worker", role)
        url = f"http://127.0.0.1:{stack.start('serve', '--no-auth').wait_ready().port}"
        memory, impatient = (stack.enter_context(Memory(url, patience=seconds)) for seconds in (240, 0))

        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            for user, text in (("zoe", "Has lupus."), ("ann", "Has asthma.")):
                reject(producer, cluster, user, user, text)
        options = {"tenant": "local", "actor": "agent/billing", "topic_prefix": cluster.prefix, "confirm": False}
        with Publisher(cluster.servers, **options) as publisher:
            for number in range(20):
                publisher.publish(SessionEvent(user=f"u{number % 4}", session="order", type="paid", body={"n": number}))

        wrong = {"writer": "agent/billing", "where": {"body.n": {"$gte": 5}}}
        with pytest.raises(Unavailable, match="routers are behind"):
            impatient.undo(**wrong)
        stack.start("worker", "router")
        assert len(memory.undo(**wrong).apply().changes) == 15
        assert sorted(event.body["n"] for event in memory.events()) == [0, 1, 2, 3, 4]

        def export(*options):
            sender = ("--tenant", "local", "--source", "agent/planner")
            lines = stack.run("topics", "dead-letters", "--events", *sender, *options).splitlines()
            return sorted(json.loads(line)["data"]["text"] for line in lines)

        until(lambda: export() == ["Has asthma.", "Has lupus."], timeout=240)
        memory.add("Has asthma.", user="ann")
        assert memory.plan_erasure(user="ann", containing="asthma").apply().memories == 1
        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            reject(producer, cluster, "later", "ann", "Likes tea.")
        until(lambda: "Likes tea." in export(), timeout=240)
        assert export() == ["Has lupus.", "Likes tea."]
        assert export("--id", "ann") == ["Has asthma."]
        assert len(stack.run("topics", "dead-letters").splitlines()) == 3

        memory.forget(user="zoe")
        assert export() == ["Likes tea."]
        for user in ("zoe", "zoey"):
            with pytest.raises(NotFound):
                memory.forget(user=user)
