"""`topics dead-letters --events` recovers the events from a bad deployment, and `publish` resends them."""

import asyncio
import base64
import json
import os
import shutil
import sys
from contextlib import closing
from pathlib import Path

import pytest
from kafka import KafkaProducer

from mnemolog.cli.main import main
from mnemolog.domain.values.times import DAY
from mnemolog.domain.values.topics import INBOX
from mnemolog.process.clock import now
from mnemolog.workers.inbox.router import Router
from mnemolog.workers.log.kafka.expiry import delete_old
from mnemolog.workers.log.kafka.records import headers_of
from tests.support.publishing import inbox_event
from tests.support.signing import AUTHORITY
from tests.support.system.routers import forward
from tests.support.system.sequencers import Sequencers
from tests.support.terminal import Page, Terminal

pytestmark = pytest.mark.system
EVENTS = ["topics", "dead-letters", "--events", "--tenant", "acme", "--source", "agent/planner"]
WRONG = {"user": "ann", "text": "Größe\x1b[2J\u2028", "channel": "web"}


@pytest.fixture
def cluster(kafka, monkeypatch):
    cluster = kafka.topics(1)
    for name, value in (("KAFKA", cluster.servers), ("PARTITIONS", "1"), ("TOPIC_PREFIX", cluster.prefix)):
        monkeypatch.setenv(f"MNEMOLOG_{name}", value)
    return cluster


def make_event(identifier, **attributes):
    return inbox_event(str(identifier), **{"type": "memories.add.v1", "data": WRONG} | attributes)


def send(cluster, *values, headers=None):
    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        for future in [producer.send(cluster.topic(INBOX), value, b"ann", headers) for value in values]:
            future.get(60)


def print_events(capsys, *options):
    assert main([*EVENTS, *options]) == 0
    output, summary = capsys.readouterr()
    assert "\x1b" not in output
    return [json.loads(line) for line in output.splitlines()], summary


@pytest.mark.skipif(not shutil.which("jq"), reason="jq is not installed")
def test_the_documented_repair_stores_each_event_once_under_its_original_sender(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "kafka")

    def send_data(identifier, kind, **fields):
        data = {"user": "ann", **fields}
        send(cluster, make_event(identifier, type=f"{kind}.add.v1", source="agent/billing", data=data))

    send_data("a", "memories", text="a", channel="web")
    send_data("old", "memories", key="home", text="old", channel="web")
    send_data("new", "memories", key="home", text="new", channel="web")
    send_data("new", "memories", key="home", text="new")  # Already resent by the fixed program.
    send_data("q", "conversations", conversation="c", messages=[{"role": "user", "text": "q"}], channel="web")
    send_data("r", "conversations", conversation="c", messages=[{"role": "assistant", "text": "r"}], question="q")
    send_data("e", "events", session="s", type="paid", channel="web")
    recipe = Page("kafka/operations.md").take("--events").code.rstrip() + " || true"  # One line is rejected.

    async def repair(terminal):
        await forward(cluster)
        async with Sequencers(cluster, tmp_path) as sequencers:
            await sequencers.drain()
            typing = asyncio.create_task(asyncio.to_thread(terminal.type, recipe))
            while not typing.done():
                await sequencers.drain()
                await asyncio.wait([typing], timeout=0.2)
            assert "4 accepted, 1 repeated (accepted before), 1 rejected, 0 not valid" in typing.result()

            # The fixed program resends one of the repaired events.
            send_data("a", "memories", text="a")
            await forward(cluster)
            await sequencers.drain()
            return [json.loads(fact.value)["body"] for fact in await sequencers.facts() if "ce_type" in fact.headers]

    with Terminal(monkeypatch) as terminal:
        facts = asyncio.run(repair(terminal))
    assert [fact["content"] for fact in facts if "content" in fact] == ["new", "a", "q", "r"]


def test_all_events_that_kafka_keeps_are_printed_once_and_in_order(cluster, monkeypatch, capsys):
    send(cluster, *map(make_event, range(250)))
    with monkeypatch.context() as patch:
        patch.setattr(Router, "_commit", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            asyncio.run(forward(cluster))
    asyncio.run(forward(cluster))
    asyncio.run(delete_old(cluster, INBOX, now() + DAY, {0: 10}))

    events, summary = print_events(capsys)
    assert all(event.pop("time") for event in events)
    assert events == [json.loads(make_event(number)) for number in range(10, 250)]
    assert "240 events printed; left out: 10 no longer in Kafka\n" in summary
    assert "can bring back data that was deleted" in summary
    assert [event["id"] for event in print_events(capsys, "--limit", "2")[0]] == ["248", "249"]


def test_dead_letter_export_is_filtered_by_sender_and_event_type(cluster, tmp_path, capsys):
    async def decide():
        await forward(cluster)
        async with Sequencers(cluster, tmp_path) as sequencers:
            await sequencers.drain()

    printed = [
        make_event("turn", type="conversations.add.v1"),
        make_event("event", type="events.add.v1"),
        make_event("base64", data=None, data_base64=base64.b64encode(json.dumps(WRONG).encode()).decode()),
        make_event("nan", score=float("nan")),
    ]
    others = [
        make_event(1, tenant="bolt"),
        make_event(2, source="agent/other"),
        make_event(3, tenant=None),
        make_event(4, type="owner.erase-owner.v1"),
        make_event(5, type=["memories.add.v1"]),
        make_event(6, type="policy.set-retention.v1", data={"parts": [{"memory_days": 0}]}),
        make_event(7, data={"user": "ann", "key": "home", "text": "Oslo", "expected": 3}),
        b"{",
    ]
    send(cluster, *printed, *others)
    attributes = {f"ce_{name}": text for name, text in json.loads(make_event("binary")).items() if name != "data"}
    # A structured event's headers are ignored, matching how `publish` would read it.
    send(cluster, json.dumps(WRONG).encode(), others[3], headers=headers_of(attributes))
    asyncio.run(decide())

    events, summary = print_events(capsys)
    assert [event["id"] for event in events] == ["turn", "event", "base64", "nan", "binary"]
    assert all(event["data"] == WRONG for event in events)
    assert (
        "3 of this sender with a misspelt or other type, 2 of other senders, 1 with no tenant (perhaps this sender's),"
        " 1 of this sender rejected as invalid, 1 of this sender rejected as version-mismatch"
    ) in summary
    assert ", 1 unreadable\n" in summary


@pytest.mark.parametrize(
    ("options", "remedy"),
    [
        ("--events --tenant acme", "needs --tenant and --source"),
        ("--events --source agent/shop", "needs --tenant and --source"),
        ("--events --tenant acme --source operator/publish", "must not begin with"),
        ("--events --tenant bank --source agent/shop", "must sign"),
        ("--events --tenant bank/branch --source agent/shop", "must sign"),
    ],
)
def test_a_sender_that_the_inbox_would_reject_is_refused(kafka, options, remedy, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_SIGNED_TENANTS", "bank")
    monkeypatch.setenv("MNEMOLOG_AUTHORITIES", AUTHORITY.public)
    assert main(["topics", "dead-letters", "--kafka", kafka.servers, *options.split()]) == 2
    assert remedy in capsys.readouterr().err
