"""The scenario for `make demo-stack`: the demo's steps, with agents publishing to Kafka."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from kafka import KafkaConsumer, TopicPartition

from mnemolog import Memory, Publisher
from mnemolog.cli.demo.story import TIMEOUT_SECONDS, Story, print_detail, print_heading
from mnemolog.consumers import decode_record
from mnemolog.domain.values.topics import FACTS, INBOX
from mnemolog.process.server_process import run, run_json

_TENANT = "demo"


def tell_story(url: str, kafka: str, prefix: str = "") -> None:
    """Run the scenario on the stack that is configured in the environment. Raises MnemologError."""

    def connect(actor: str) -> Publisher:
        return Publisher(kafka, tenant=_TENANT, actor=actor, topic_prefix=prefix)

    token = run_json("tokens", "create", "--tenant", _TENANT, "--role", "program", "--role", "admin")["token"]
    with Memory(url, token=token) as memory, connect("agent/shop") as shop, connect("agent/crm") as crm:
        print_heading(f"Agents publish to {INBOX}, the log is {FACTS}, and reads come from Redis.")
        story = Story(memory, shop, crm)
        home = story.show_pipeline()
        story.show_past(home)
        story.show_erasure(home, lambda: _read_facts(kafka, prefix + FACTS))

    story.begin_step("The log still verifies")
    print_detail(run("audit", "verify"))
    print_heading("Next: docs/pipeline/publish.md.")


def _read_facts(kafka: str, topic: str) -> Iterator[object]:
    """Yield all committed facts from the start of the topic, using a plain Kafka consumer."""
    consumer = KafkaConsumer(
        bootstrap_servers=kafka,
        isolation_level="read_committed",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        allow_auto_create_topics=False,
        consumer_timeout_ms=TIMEOUT_SECONDS * 1_000,
    )
    with closing(consumer):
        consumer.assign([TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)])
        for record in consumer:
            yield decode_record(record.key, record.value, record.headers)
