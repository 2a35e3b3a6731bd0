"""On Kafka, `outcomes tail` and `topics dead-letters` trace a rejection to its event until its user is erased."""

import json
from contextlib import closing
from functools import partial

import pytest
from kafka import KafkaProducer

from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.cli.main import main
from mnemolog.domain.values.topics import INBOX
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]


def publish_twice(publisher, user, name):
    """Publish two events that both expect to be first, so that the second is rejected."""
    with publisher:
        for key in (f"{name}-1", f"{name}-2"):
            event = SessionEvent(user=user, session=name, type="paid", expected=0)
            publisher.outcome(publisher.publish(event, key=key), 240)


def send_malformed(cluster, event_id, data):
    event = {"specversion": "1.0", "type": "events.add.v1", "source": "agent/bad", "tenant": "local", "id": event_id}
    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        producer.send(cluster.topic(INBOX), json.dumps(event | {"data": data}).encode(), partition=0).get(60)


def test_a_rejection_is_traced_to_its_event_until_its_user_is_erased(kafka, redis, tmp_path, monkeypatch, capsys):
    cluster = kafka.topics(2)
    open_publisher = partial(Publisher, cluster.servers, tenant="local", topic_prefix=cluster.prefix)

    def run(*arguments):
        assert main(arguments) == 0
        return [json.loads(line) for line in capsys.readouterr().out.splitlines()]

    def list_outcomes(*filters):
        outcomes = run("outcomes", "tail", "--json", "--limit", "200", *filters)
        assert all(one["time"] for one in outcomes)
        return {(one["sender"], one["id"]) for one in outcomes if one.get("reason") == "version-mismatch"}

    def list_letters(*filters):
        return {(one["source"], one["id"]) for one in run("topics", "dead-letters", "--json", *filters)}

    def list_repairable(*filters):
        events = run("topics", "dead-letters", "--events", "--tenant", "local", "--source", "agent/bad", *filters)
        return [event["id"] for event in events]

    with Stack(cluster, redis.url, tmp_path, write_wait=120) as stack:
        for name, value in (stack.settings | {"data": tmp_path / "shell"}).items():
            monkeypatch.setenv(f"MNEMOLOG_{name.upper()}", str(value))
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        worker.wait_ready()
        memory = stack.enter_context(Memory(f"http://127.0.0.1:{gateway.wait_ready().port}"))

        for user, phone in (("ann", "phone/1"), ("bob", "phone/2")):
            publish_twice(open_publisher(actor=phone), user, f"inbox{phone[-1]}")
            publish_twice(open_publisher(actor=phone, inbox=False), user, f"direct{phone[-1]}")
            publish_twice(memory.publisher(), user, f"http{phone[-1]}")
        send_malformed(cluster, "extra1", {"user": "ann", "session": "s", "type": "t", "channel": 1})
        send_malformed(cluster, "misspelt1", {"usr": "ann", "session": "s", "type": "t"})
        send_malformed(cluster, "extra2", {"user": "bob", "session": "ann", "type": "t", "channel": 1})
        until(lambda: len(list_letters()) == 5, timeout=240)

        of_ann, of_bob = (
            {(f"phone/{n}", f"inbox{n}-2"), (f"phone/{n}", f"direct{n}-2"), ("anonymous", f"http{n}-2")} for n in "12"
        )
        assert list_outcomes() == of_ann | of_bob
        assert list_outcomes("--source", "phone/2", "--limit", "1") == {("phone/2", "direct2-2")}
        assert list_outcomes("--id", "http1-2") == {("anonymous", "http1-2")}
        assert list_letters("--source", "phone/1", "--limit", "1") == {("phone/1", "inbox1-2")}
        assert list_letters("--id", "extra1") == {("agent/bad", "extra1")}
        assert list_repairable() == ["extra1", "misspelt1", "extra2"]
        assert list_repairable("--id", "extra2") == ["extra2"]

        memory.forget(user="ann")
        assert list_outcomes() == {(None, None), *of_bob}
        assert list_letters() == {(None, None), ("phone/2", "inbox2-2"), ("agent/bad", "extra2")}
        assert list_outcomes("--id", "inbox1-2") == list_letters("--source", "phone/1") == set()
        assert "phone/1" not in json.dumps(run("outcomes", "tail", "--json", "--limit", "200"))
        assert list_repairable() == ["extra2"]

        memory.conversation("chat", user="bob").add("user", "Hello")
        memory.conversation("chat", user="bob").delete()
        assert list_outcomes() == {(None, None), *of_bob}
        assert gateway.http.post("/v1/admin/erasures", json={"kind": "tenant"}).status_code == 202
        assert list_outcomes() == list_letters() == {(None, None)}
