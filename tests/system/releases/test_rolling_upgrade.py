"""The last release is upgraded by the steps of docs/kafka/upgrading.md, while that release's client uses it."""

import asyncio
import contextlib
import json
import subprocess
import sys
import uuid

import pytest
from kafka import KafkaAdminClient, KafkaProducer
from redis import Redis

from mnemolog import Memory, Publisher
from mnemolog.domain.values.topics import INBOX
from mnemolog.projections.views import VERSION
from mnemolog.workers.inbox.offsets import GROUP, wait_forwarded
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support import qdrants
from tests.support.laws.learner import serve_learner
from tests.support.publishing import inbox_event
from tests.support.system.balancer import start_balancer
from tests.support.system.reading import LAST_RELEASE, unpack_release
from tests.support.system.sequencers import everything
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
CLIENT = """
import itertools, select, sys
from mnemolog import Memory

with Memory(sys.argv[1]) as memory:
    lasting = memory.conversation("lasting", user="ann")
    lasting.add("user", "Hello")
    lasting.delete_message(lasting.add("user", "Wrong window, sorry.").id)

    for number in itertools.count():
        user, text = f"user{number % 4}", f"note number{number}"
        added = memory.add(text, user=user)
        assert memory.get(added.id).text == text
        assert added.id in [hit.id for hit in memory.search(text, user=user, limit=100)]
        passing = memory.add("passing", user="guest")
        memory.update(passing.id, text="changed")
        talk = memory.conversation("talk", user="guest")
        talk.add("user", text)
        assert [message.text for message in talk.messages()] == [text]
        talk.delete()
        memory.add("Lives in Oslo.", user="guest", key="home")
        memory.session("visit", user="guest").add("arrived", expected=0)
        memory.session("clock", user="ann").add("tick", expected=number)
        assert memory.forget(user="guest")
        print(added.id, flush=True)
        if select.select([sys.stdin], [], [], 1)[0]:
            break
"""
AGENT = """
import itertools, select, sys
from mnemolog import Memory, Publisher

url, servers, prefix = sys.argv[1:]
names = {"tenant": "local", "actor": "agent/shop", "topic_prefix": prefix}
with Memory(url) as memory, Publisher(servers, inbox=True, **names) as publisher:
    rule = memory.add("Be kind.", user="pia")
    for number in itertools.count():
        code = memory.add("My locker code is 58213.", user="hal", pinned=True)
        turn = memory.conversation(f"chat{number}", user="hal").begin_turn("Forget my locker code.")
        memory.delete(code.id)
        assert not turn.finish("Done.").withdrawn

        chat = {"user": "pia", "conversation": "shop"}
        question = chat | {"messages": [{"role": "user", "text": f"question{number}"}]}
        answer = chat | {"messages": [{"role": "assistant", "text": f"answer{number}"}], "question": f"q{number}"}
        publisher.publish("conversations.add.v1", question, key=f"q{number}")
        publisher.publish("conversations.add.v1", answer | {"given": [{"id": rule.id, "version": 1}]})
        publisher.flush()
        print(f"question{number} answer{number}", flush=True)
        if select.select([sys.stdin], [], [], 1)[0]:
            break
"""
"""A program that publishes turns, and runs turns over HTTP that delete one of their own sources. No reply is late."""


def publish(cluster, user, **attributes):
    """Send a memory of this user, or another event, through the inbox's first partition."""
    event = inbox_event(user, user=user, tenant="local", **attributes)
    with contextlib.closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        producer.send(cluster.topic(INBOX), event, partition=0).get(60)
    asyncio.run(wait_forwarded(cluster, 180))


def check_published_turn(cluster, url):
    chat = {"user": "tess", "conversation": "chat"}
    with Publisher(cluster.servers, tenant="local", actor="agent/x", topic_prefix=cluster.prefix, inbox=True) as agent:
        agent.publish("conversations.add.v1", chat | {"messages": [{"role": "user", "text": "Now?"}]}, key="q")
        reply = chat | {"question": "q", "messages": [{"role": "assistant", "text": "Now."}]}
        assert agent.outcome(agent.publish("conversations.add.v1", reply), 180).result.facts

    with Memory(url) as memory:
        question, answer = until(lambda: (stored := memory.conversation("chat", user="tess").messages())[1:] and stored)
    assert answer.question == question.id


def publish_message(cluster, event_id, role, **fields):
    data = {"user": "una", "conversation": "chat", "messages": [{"role": role, "text": event_id}], **fields}
    publish(cluster, event_id, type="conversations.add.v1", data=data)


def undo_published_question(cluster, url):
    """Leave a withdrawn question and a late reply in the old release's log."""
    publish_message(cluster, "question", "user")
    with Memory(url) as memory:
        until(memory.conversation("chat", user="una").messages)
        undone = memory.undo(conversation="chat", user="una").apply()
    publish_message(cluster, "before", "assistant", question="question")
    return undone.id


def check_late_reply(cluster, url, undo):
    """Check that a reply to the withdrawn question still becomes part of its undo after the upgrade."""
    publish_message(cluster, "after", "assistant", question="question")
    with Memory(url) as memory:
        chat = memory.conversation("chat", user="una")
        question, reply_before, reply_after = until(lambda: chat.messages()[2:] and chat.messages())
        assert question.withdrawn
        assert reply_before.withdrawn
        assert reply_after.withdrawn
        memory.undo(of=undo, user="una").apply()
        assert [message.text for message in chat.messages(withdrawn=False)] == ["question", "before", "after"]


def start_agent(stack, url, old):
    """Start the old release's agent. Return a function that stops it, and checks its turns and a late reply."""
    cluster = stack.cluster
    undo = undo_published_question(cluster, url)
    command = [sys.executable, "-c", AGENT, url, cluster.servers, cluster.prefix]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    agent = stack.enter_context(subprocess.Popen(command, cwd=old, text=True, **pipes))
    stack.callback(agent.kill)

    def check():
        published = agent.communicate(timeout=180)[0].split()
        assert agent.returncode == 0
        assert "answer2" in published
        with Memory(url) as memory:
            chat = memory.conversation("shop", user="pia")
            until(lambda: [message.text for message in chat.messages(withdrawn=False)] == published, timeout=180)

        check_late_reply(cluster, url, undo)

    return check


def list_stored(url):
    with Memory(url) as memory:
        return [item.id for number in range(4) for item in memory.list(user=f"user{number}", limit=1_000)]


async def count_commands(cluster, user):
    log = KafkaLog(cluster)
    try:
        commands = [record for p in range(cluster.partitions) for record in await everything(log, "commands", p)]
    finally:
        await log.close()
    return sum(user.encode() in record.value for record in commands if "inbox" in record.headers)


def list_view_versions(redis):
    with Redis.from_url(redis.url) as keys:
        return {key.split(b":")[1] for key in keys.keys("*{p*")}


def start_release(stack, old):
    """Return the running processes of a release by role."""
    qdrant = qdrants.killable()
    stack.callback(qdrant.remove)
    stack.settings["qdrant"] = qdrant.url
    stack.run("topics", "create", source=old)
    roles = ("projector", "sequencer", "retention", "router", "vectors")
    before = {role: stack.start("worker", role, source=old) for role in roles}
    before["gateway"] = stack.start("serve", "--no-auth", source=old)
    for process in before.values():
        process.wait_ready()
    return before


def replace_worker(stack, role, old_workers):
    successor = stack.start("worker", role).wait_ready()
    old_workers[role].stop()
    return successor


def assert_nothing_is_replayed(stack, router):
    """Check that events forwarded by the old router are not resent after the offsets are lost."""
    cluster = stack.cluster
    router.stop()
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=cluster.servers)) as admin:
        admin.delete_groups([cluster.group(GROUP)])
    stack.start("worker", "router")
    publish(cluster, "latecomer")
    assert asyncio.run(count_commands(cluster, "early-bird")) == 1


def assert_old_snapshots_are_rebuilt(stack, old_sequencer, new_sequencer):
    folder = old_sequencer.log.with_suffix("")
    assert len(list(folder.glob("snapshots/*.db"))) == stack.cluster.partitions
    new_sequencer.stop()
    successor = stack.start("worker", "sequencer", data=folder).wait_ready()
    until(lambda: "replaying all facts: it has a different format" in successor.log.read_text())


def assert_numbers_continue(url):
    """A session of the old release goes on counting, and a new name continues its numbers after a deletion."""
    with Memory(url) as memory:
        clock, cart = memory.session("clock", user="ann"), memory.session("cart", user="ann")
        following = clock.events(last=1)[0].sequence + 1
        assert clock.add("tick", expected=following).sequence == following
        cart.add("added")
        cart.delete()
        assert cart.add("added", expected=0).sequence == 1


def test_a_rolling_upgrade_fails_no_calls_and_loses_no_data(kafka, redis, tmp_path):
    old = unpack_release(LAST_RELEASE, tmp_path / "release")
    cluster, acknowledged = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}."), tmp_path / "acknowledged"
    with Stack(cluster, redis.url, tmp_path, write_wait=60, search_wait=60) as stack:
        before = start_release(stack, old)
        balancer = start_balancer(stack, before["gateway"].port)
        url = f"http://127.0.0.1:{balancer.server_address[1]}"
        output = stack.enter_context(acknowledged.open("wb"))
        command = [sys.executable, "-c", CLIENT, url]
        client = stack.enter_context(subprocess.Popen(command, cwd=old, stdin=subprocess.PIPE, stdout=output))
        stack.callback(client.kill)
        check_agent = start_agent(stack, url, old)

        def let_client_work():
            count = len(acknowledged.read_text().split())
            until(lambda: client.poll() is not None or len(acknowledged.read_text().split()) > count + 1, timeout=180)
            assert client.poll() is None, "a call has failed"

        let_client_work()
        publish(cluster, "early-bird")
        before["retention"].stop()
        stack.run("topics", "create")
        assert "start this release's projectors" in stack.run("audit", "verify", "--jobs", "1")
        stack.start("worker", "projector").wait_ready()
        balancer.port = stack.start("serve", "--no-auth").wait_ready().port
        before["gateway"].stop()
        let_client_work()
        replace_worker(stack, "vectors", before)
        after = {"router": replace_worker(stack, "router", before)}
        before["projector"].stop()
        let_client_work()

        after["sequencer"] = replace_worker(stack, "sequencer", before)
        let_client_work()
        stack.start("worker", "retention").wait_ready()
        check_published_turn(cluster, url)
        assert stack.run("projections", "drop-old").endswith(" in 2 partitions\n")
        let_client_work()
        client.stdin.close()
        assert client.wait(120) == 0

        assert_nothing_is_replayed(stack, after["router"])
        assert_old_snapshots_are_rebuilt(stack, before["sequencer"], after["sequencer"])
        check_agent()
        assert_numbers_continue(url)
        assert sorted(list_stored(url)) == sorted(acknowledged.read_text().split())
        assert list_view_versions(redis) == {b"v%d" % VERSION}
        assert "memory.commands@" not in stack.run("topics", "dead-letters")
        stack.run("retention", "status")
        report = json.loads(stack.run("audit", "verify", "--json", "--jobs", "2"))
        assert report["differences"] == 0
        assert report["rows"] > 0


def test_learning_catches_up_after_a_rolling_upgrade_and_learns_nothing_twice(kafka, redis, tmp_path):
    old = unpack_release(LAST_RELEASE, tmp_path / "release")
    cluster = Cluster(kafka.servers, 1, f"t{uuid.uuid4().hex[:8]}.")
    said = []

    def say(gateway, topic):
        said.append(f"The user's {topic} is Zorvalo.")
        with Memory(f"http://127.0.0.1:{gateway.port}") as memory:
            memory.conversation("chat", user="ann").begin_turn(f"My {topic} is Zorvalo.").finish("Noted.")

    def wait_learned(gateway):
        with Memory(f"http://127.0.0.1:{gateway.port}") as memory:
            until(lambda: memory.count(user="ann") >= len(said), timeout=240)
            assert sorted(entry.text for entry in memory.list(user="ann")) == sorted(said)
            assert not memory.count(user="ann", retired=True)

    with serve_learner() as url, Stack(cluster, redis.url, tmp_path, write_wait=60, search_wait=60) as stack:
        stack.settings |= {"extract_url": url, "extract_model": "small", "learn_after": 1}
        before = start_release(stack, old)
        before["extraction"] = stack.start("worker", "extraction", source=old)
        say(before["gateway"], "cat")
        wait_learned(before["gateway"])

        before["retention"].stop()
        stack.start("worker", "projector").wait_ready()
        gateway = stack.start("serve", "--no-auth").wait_ready()
        before["gateway"].stop()
        say(gateway, "boat")
        wait_learned(gateway)

        for role in ("vectors", "router"):
            replace_worker(stack, role, before)
        for role in ("projector", "extraction"):
            before[role].stop()
        say(gateway, "street")
        replace_worker(stack, "sequencer", before)
        say(gateway, "doctor")
        stack.start("worker", "extraction")
        wait_learned(gateway)
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0
