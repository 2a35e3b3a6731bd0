"""The Faust app's offsets and isolation, without a broker. system/publishing/test_consuming.py runs it on Kafka."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.unit

# Run in a separate process to observe the import's side effects.
PROGRAM = """
import asyncio, warnings
import aiokafka, faust
from faust.transport.consumer import Consumer
from faust.types import TP, Message

before = aiokafka.AIOKafkaConsumer, dict(vars(Consumer))
from mnemolog.faust_app import create_app

async def main():
    app, _ = create_app("ours", "127.0.0.1:1")
    for one in (app, faust.App("theirs", broker="kafka://127.0.0.1:1")):
        print(one.consumer._thread._create_consumer(one.loop)._isolation_level)
    print(before == (aiokafka.AIOKafkaConsumer, dict(vars(Consumer))))

    with warnings.catch_warnings(action="error"):
        app.conf.web_enabled = True  # as the command `worker` does
    assert app.web_server_url == "off"
    assert not app.boot_strategy._should_enable_web()

    consumer = app.consumer
    consumer._send_to_agents = consumer._on_partitions_revoked = lambda _: asyncio.sleep(0)
    app.topics.acking_topics.add("topic")
    messages = {offset: Message("topic", 0, offset, 0, 0, [], b"", b"", None) for offset in (90, 92, 500, 502)}
    for message in messages.values():
        await consumer.callback(message)
    for offset in (92, 502, 90, 500):
        consumer.ack(messages[offset])
        await consumer.on_partitions_revoked({TP("topic", 0)})  # A rebalance loses no acknowledgement.
        print(consumer._new_offset(TP("topic", 0)))

asyncio.run(main())
"""


def test_faust_patches_affect_only_this_app_and_commits_never_skip_unfinished_records(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path, text=True)
    assert output.split() == ["read_committed", "read_uncommitted", "True", "None", "None", "93", "503"]


def test_the_topic_prefix_defaults_to_the_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_TOPIC_PREFIX", "staging.")
    program = """
from mnemolog.faust_app import create_app

for options in ({}, {"topic_prefix": ""}):
    print(*create_app("ours", "127.0.0.1:1", **options)[1].topics)
"""
    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True)
    assert output.split() == ["staging.memory.facts", "memory.facts"]
