"""The story of `make demo-stack`: an agent writes only to the topics, and the log accounts for all of it.

Every result that is printed comes from the running stack.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import TypeVar

from kafka import KafkaConsumer, TopicPartition

from mnemolog import Memory, Publisher
from mnemolog.consumers import Erasure, Tombstone, decode_record
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted, Landed, Rejected
from mnemolog.domain.values.times import to_text
from mnemolog.domain.values.topics import FACTS, INBOX
from mnemolog.process.server_process import run, run_json

_TENANT, _USER, _CHAT = "demo", "ann", "shop"
_QUESTION = "Where does my order go?"
_TIMEOUT_SECONDS = 120.0
_POLL_SECONDS = 0.1
_Found = TypeVar("_Found")


def tell_story(url: str, kafka: str, prefix: str = "") -> None:
    """Tell the story on a running stack, to which the environment's settings lead. Raises MnemologError."""

    def connect(actor: str) -> Publisher:
        return Publisher(kafka, tenant=_TENANT, actor=actor, topic_prefix=prefix, inbox=True)

    token = run_json("tokens", "create", "--tenant", _TENANT, "--role", "program", "--role", "admin")["token"]
    with Memory(url, token=token) as memory, connect("agent/shop") as shop, connect("agent/crm") as crm:
        home = _publish_turn(shop, memory)
        _show_conflict(shop, crm, home)
        _query_views(memory)
        _say("4. A replay of the log shows the memory as it was before the conflict")
        _replay(home)
        _erase_user(memory, kafka, prefix + FACTS, home)

    _say("6. The same replay proves the erasure, and the log still verifies")
    _replay(home)
    _note(run("audit", "verify"))
    _say("That was all of it. Next: docs/kafka/publishing.md.")


def _publish_turn(shop: Publisher, memory: Memory) -> Landed:
    """Publish a memory, and then a turn that is given it. Return the memory's fact."""
    _say(f"1. An agent publishes a memory, and then a turn with a tool, to {INBOX}")
    written = _put_home(shop, "Oslo", expected=0)
    if isinstance(written, Rejected):
        raise Unavailable(written.detail)

    chat = memory.conversation(_CHAT, user=_USER)
    items = _wait_for(lambda: chat.context(_QUESTION).items)
    _note(f"it reads the context through the gateway: {items[0].text!r}, version {items[0].version}")

    call = {"id": "c1", "function": {"name": "track", "arguments": '{"order": 7}'}}
    replies = {
        "q1-call": {"role": "assistant", "content": None, "tool_calls": [call]},
        "q1-result": {"role": "tool", "tool_call_id": "c1", "content": {"parcel": "ZX81"}},
        "q1-answer": {"role": "assistant", "content": "Parcel ZX81 goes to Oslo."},
    }
    names = {"user": _USER, "conversation": _CHAT}
    shop.publish("conversations.add.v1", {**names, "messages": [{"role": "user", "content": _QUESTION}]}, key="q1")
    for key, reply in replies.items():
        shop.publish("conversations.add.v1", {**names, "question": "q1", "given": items, "messages": [reply]}, key=key)
    shop.flush()
    _note(f"it sends the events q1, {', '.join(replies)}, and waits for no outcome")
    return written.facts[0]


def _show_conflict(shop: Publisher, crm: Publisher, home: Landed) -> None:
    _say(f"2. Two writers have both read version {home.memory_version} of that memory, and change it")
    for name, writer, town in (("agent/crm", crm, "Bergen"), ("agent/shop", shop, "Narvik")):
        match _put_home(writer, town, expected=home.memory_version):
            case Accepted(facts=facts):
                _note(f"{name} writes {town}: accepted as version {facts[0].memory_version}")
            case Rejected(reason=reason):
                _note(f"{name} writes {town}: rejected, {reason}")


def _query_views(memory: Memory) -> None:
    _say("3. The projection in Redis answers")
    _wait_for(lambda: [entry for entry in memory.list(user=_USER) if entry.version > 1])

    messages = memory.conversation(_CHAT, user=_USER).messages()
    for message in messages:
        calls = [f"{call.name}({call.arguments})" for call in message.calls]
        _note(f"{message.role:<9}  {message.text or ', '.join(calls)}")
    for item in memory.given(messages[-1].id):
        _note(f"the answer was given {item.text!r}, which now reads {item.current_text!r}")


def _erase_user(memory: Memory, kafka: str, topic: str, home: Landed) -> None:
    _say(f"5. Ann is forgotten, which leaves tombstones in {FACTS}")
    memory.forget(user=_USER)
    _note(f"the gateway now lists {len(memory.list(user=_USER))} memories of hers")

    awaited: set[str] = set()
    for record in _read_facts(kafka, topic):
        if isinstance(record, Erasure) and home.subject in record.ids:
            _note(f"an erasure names the memory {home.subject}, and has none of its text")
            awaited = set(record.keys)
        elif isinstance(record, Tombstone) and record.key in awaited:
            _note(f"tombstone {record.key}: Kafka's compaction deletes that fact")
            awaited.remove(record.key)
            if not awaited:
                return

    message = f"{topic} has no tombstones of the memory"
    raise Unavailable(message)


def _read_facts(kafka: str, topic: str) -> Iterator[object]:
    """Yield the committed records of the facts from their start, as any consumer gets them."""
    consumer = KafkaConsumer(
        bootstrap_servers=kafka,
        isolation_level="read_committed",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        consumer_timeout_ms=_TIMEOUT_SECONDS * 1_000,
    )
    with closing(consumer):
        consumer.assign([TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)])
        for record in consumer:
            yield decode_record(record.key, record.value, record.headers)


def _put_home(writer: Publisher, town: str, expected: int | None) -> Accepted | Rejected:
    data = {"user": _USER, "key": "home", "text": f"Ann lives in {town}.", "pinned": True, "expected": expected}
    return writer.outcome(writer.publish("memories.add.v1", data), _TIMEOUT_SECONDS).result


def _replay(home: Landed) -> None:
    arguments = ("audit", "replay", home.subject, "--as-of", to_text(home.time))
    _note(f"$ mnemolog {' '.join(arguments)}")
    _note(run(*arguments))


def _wait_for(read: Callable[[], _Found]) -> _Found:
    """Return the first result that is not empty, since the views follow the log. Raises Unavailable."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not (found := read()):
        if time.monotonic() > deadline:
            message = "the views do not show what was published"
            raise Unavailable(message)
        time.sleep(_POLL_SECONDS)
    return found


def _say(text: str) -> None:
    sys.stdout.write(f"\n{text}\n")


def _note(text: str) -> None:
    sys.stdout.writelines(f"   {line}\n" for line in text.splitlines())
    sys.stdout.flush()
