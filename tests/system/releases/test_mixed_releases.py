"""Beside the last release, no call is rejected or doubled, and only the sequencers switch on what is new."""

import json

import httpx2
import pytest

from mnemolog import Memory, Publisher, SessionEvent, TurnEvent
from mnemolog.client import MnemologError
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.system.reading import LAST_RELEASE, unpack_release
from tests.support.system.signing_site import SIGNED
from tests.support.system.stack import Stack

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
SUBJECT, POLICY = "order-Alder", "Obey Marigold."
TURN = [{"role": "system", "content": POLICY}, {"role": "user", "content": "Refund?"}]
TRACE = f"00-{'1' * 32}-{'1' * 16}-01"


def send(gateway, user, attempt):
    """Post an event, a turn and a memory, with an attribute that differs in each attempt."""
    data = {
        "events.add.v1": {"session": "s", "type": "paid"},
        "conversations.add.v1": {"conversation": "c", "messages": TURN},
        "memories.add.v1": {"text": "Likes tea."},
    }
    common = {"specversion": "1.0", "source": "shop", "subject": SUBJECT, "attempt": attempt}
    events = [common | {"id": kind, "type": kind, "data": {"user": user, **data[kind]}} for kind in data]
    headers = {"content-type": "application/cloudevents-batch+json", "prefer": "wait=60"}
    url = f"http://127.0.0.1:{gateway.port}/commands"
    items = httpx2.post(url, content=json.dumps(events), headers=headers, timeout=120, trust_env=False).json()["items"]
    assert [item["outcome"].get("repeated") for item in items] == [attempt > 1] * 3, items


def test_guarantee_3_a_retry_through_either_gateway_is_stored_once_and_whole_after_the_switch(kafka, redis, tmp_path):
    release = unpack_release(LAST_RELEASE, tmp_path / "release")
    with Stack(kafka.topics(2), redis.url, tmp_path, write_wait=60) as stack:
        sequencer = stack.start("worker", "sequencer", source=release)
        projectors = [stack.start("worker", "projector", source=release), stack.start("worker", "projector")]
        old, new = stack.start("serve", "--no-auth", source=release), stack.start("serve", "--no-auth")
        for process in (sequencer, *projectors, old, new):
            process.wait_ready()
        memory = stack.enter_context(Memory(f"http://127.0.0.1:{new.port}", patience=240))

        for user, gateways in (("ann", (new, old)), ("bo", (old, new))):
            for attempt, gateway in enumerate(gateways, start=1):
                send(gateway, user, attempt)
        with pytest.raises(MnemologError, match="a sequencer is older"):
            memory.session("s", user="ann").add("sent", metadata={"release": 14})
        names = {"tenant": "local", "actor": "agent/shop", "topic_prefix": stack.cluster.prefix}
        with Publisher(stack.cluster.servers, inbox=False, **names) as publisher:
            receipt = publisher.publish(SessionEvent(user="ann", session="s", type="sent", metadata={"release": 14}))
            assert "a sequencer is older" in publisher.outcome(receipt, 180).result.detail

        for process in (old, projectors[0], sequencer):
            process.stop()
        stack.start("worker", "sequencer").wait_ready()
        send(new, "bo", 3)
        send(new, "kim", 1)
        memory.session("s", user="ann").add("sent", metadata={"release": 14})

        for user, events, subjects in (("ann", 2, 0), ("bo", 1, 0), ("kim", 1, 3)):
            past = memory.replay(user=user)
            assert (len(past.events), len(past.messages), len(past.memories)) == (events, 1, 1)
            stored = repr([past.events, past.messages, [entry.cloudevent for entry in past.memories]])
            assert (stored.count(SUBJECT), POLICY in stored) == (subjects, user == "kim")
        assert_audit_passed(stack.run("audit", "verify", "--jobs", "1"))


def test_signed_commands_and_the_inbox_carry_extras_to_every_partition(kafka, redis, tmp_path):
    cluster = kafka.topics(4)
    with Stack(cluster, redis.url, tmp_path, write_wait=60, **SIGNED) as stack:
        stack.start("worker", "all")
        key = tmp_path / "key.json"
        gateway = stack.start("serve", "--no-auth").wait_ready()
        url = f"http://127.0.0.1:{gateway.port}"
        key.write_text(stack.run("keys", "create", "--tenant", "local", "--actor", "agent/a", "--to", url, "--json"))
        memory = stack.enter_context(Memory(url, patience=240))

        senders = {"signed": {"signing": key}, "inbox": {"tenant": "local", "actor": "agent/shop"}}
        for name, options in senders.items():
            users = [f"{name}{number}" for number in range(6)]
            with Publisher(cluster.servers, topic_prefix=cluster.prefix, **options) as publisher:
                turns = [TurnEvent(user=user, conversation="c", messages=TURN) for user in users * 2]
                events = [SessionEvent(user=user, session="s", type="paid", metadata={"of": user}) for user in users]
                receipts = [publisher.publish(event, trace=TRACE) for event in (*turns, *events)]
                publisher.outcomes(receipts, 180)
            memory.wait_visible(*receipts)

            for user in users:
                past = memory.replay(user=user)
                assert [message.metadata["mnemolog.system"][0]["text"] for message in past.messages] == [POLICY] * 2
                (event,) = memory.events(user=user, where={"metadata.of": user})
                assert event.metadata == {"of": user, "mnemolog.cloudevent": {"traceparent": TRACE}}

        memory.plan_erasure(user="signed0", containing="Marigold").apply()
        assert POLICY not in repr(memory.replay(user="signed0"))
        assert_audit_passed(stack.run("audit", "verify", "--jobs", "1"))
