"""Send turns and memories through the inbox, beside the commands that store the same: `python -m bench.inbox`.

A router and a sequencer run as separate processes, and a bare producer sends events that were encoded before. A round
ends with its last outcome, and asserts that all were accepted. Each kind is timed in turn with its peer, and the
figures are medians of the rounds. The workers' CPU time is read from /proc, so this needs Linux.

With `--release CHECKOUT`, the peer is not the commands, but the same events through the workers of that version.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from bench.rounds import Cost, read_cpu_seconds, run_rounds
from deploy.stack.kafka import Broker
from deploy.stack.redis import Redis
from mnemolog.domain.events import cloud_event
from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.schema import DEFAULT_AGENT, dump_given
from mnemolog.domain.values.topics import INBOX, OUTCOMES
from mnemolog.process.server_process import run
from tests.support.killing.processes import Node

_PARTITIONS = 4
_USERS = 200
_WAIT_MS = 300_000
_ANY_ID = "01a2b289-5e7b-82f6-8c1d-5b7e0a94d3f2"
_SOURCES = 20
"""The stored items of each user that a context can have: memories and messages by turns."""
_QUESTION = {"role": "user", "content": "Could you tell me where my order is? It was due on Monday."}
_CALL = {"id": "c1", "type": "function", "function": {"name": "track", "arguments": '{"order": 7}'}}
_STEP = {"role": "assistant", "content": None, "tool_calls": [_CALL]}
_RESULT = {"role": "tool", "tool_call_id": "c1", "content": {"parcel": "ZX81"}}
_ANSWER = {"role": "assistant", "content": "It has shipped, and should arrive at your house tomorrow."}

Event = dict[str, Any]
Sources = list[dict[str, Any]]
MakeEvents = Callable[[str, Sources], list[Event]]


def _make_event(kind: str, user: str, **data: Any) -> Event:
    attributes = {"specversion": "1.0", "id": uuid.uuid4().hex, "source": "agent/bench", "tenant": "acme"}
    return {**attributes, "type": kind, "data": {"user": user, **data}}


_make_turn = partial(_make_event, "conversations.add.v1", conversation="shop")


def _make_pieces(user: str, given: Sources) -> list[Event]:
    question = _make_turn(user, messages=[_QUESTION])
    replies = (_STEP, _RESULT, _ANSWER)
    return [question, *(_make_turn(user, messages=[reply], question=question["id"], given=given) for reply in replies)]


def _make_whole_turn(user: str, given: Sources) -> list[Event]:
    return [_make_turn(user, messages=[_QUESTION, _STEP, _RESULT, _ANSWER], given=given)]


def _make_memory(user: str) -> Event:
    return _make_event("memories.add.v1", user, text="Prefers the window seat on long flights.")


def _make_sources(user: str, _: Sources) -> list[Event]:
    pairs = ((_make_memory(user), _make_turn(user, messages=[_QUESTION])) for _ in range(_SOURCES // 2))
    return [event for pair in pairs for event in pair]


_KINDS: dict[str, MakeEvents] = {
    "a turn in four events": lambda user, sources: _make_pieces(user, sources[:3]),
    "a turn in one event": lambda user, sources: _make_whole_turn(user, sources[:3]),
    "a turn in four events, given 20 items": _make_pieces,
    "a turn in one event, given 20 items": _make_whole_turn,
    "a memory": lambda user, _: [_make_memory(user)],
}


def _convert_to_command(event: Event) -> Event:
    """Return the event of a command that leaves the same facts, from a sender that knows its question's id."""
    _, command = cloud_event.read(event)
    parts = [dump_given(part) for part in command.parts]
    for part in parts:
        if part.pop("reply_to", None) is not None:
            part["question"] = _ANY_ID
    return {**event, "type": command.TYPE, "data": {"target": dump_given(command.target), "parts": parts}}


class _Pipeline:
    """A router and a sequencer on topics of their own, with a producer before them and a consumer behind."""

    def __init__(self, exits: ExitStack, servers: str, folder: Path, release: Path | None = None) -> None:
        folder.mkdir()
        redis = Redis(folder / "redis")
        exits.callback(redis.stop)
        redis.start()

        self._prefix = f"bench-{uuid.uuid4().hex[:8]}."
        settings = {"RUNTIME": "kafka", "KAFKA": servers, "REDIS": redis.url, "TOPIC_PREFIX": self._prefix}
        os.environ |= {f"MNEMOLOG_{name}": value for name, value in settings.items()}
        os.environ["MNEMOLOG_PARTITIONS"] = str(_PARTITIONS)
        run("topics", "create")

        environment = dict(os.environ)
        if release:
            environment |= {"PYTHONPATH": str(release.resolve()), "PYTHONSAFEPATH": "1"}
        self._workers = [Node(role, folder / role, environment) for role in ("router", "sequencer")]
        for worker in self._workers:
            worker.start()
            exits.callback(worker.stop)

        self._producer = exits.enter_context(closing(KafkaProducer(bootstrap_servers=servers, linger_ms=5)))
        reading = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "enable_auto_commit": False}
        consumer = KafkaConsumer(bootstrap_servers=servers, consumer_timeout_ms=_WAIT_MS, **reading)
        self._consumer = exits.enter_context(closing(consumer))
        consumer.assign([TopicPartition(self._prefix + OUTCOMES, number) for number in range(_PARTITIONS)])
        self._sources: defaultdict[int, Sources] = defaultdict(list)

    def store_sources(self, user_count: int) -> None:
        """Store the items that later turns are given, since the sequencer checks whether they still exist."""
        records = self._encode(_make_sources, user_count * _SOURCES, as_commands=False)
        for outcome in self._send(records):
            identifier = json.loads(outcome)["facts"][0]["subject"].removeprefix("message/")
            self._sources[slot_in(identifier)].append({"id": identifier, "version": 1})

    def time_events(self, make: MakeEvents, count: int, _round: int, *, as_commands: bool = False) -> Cost:
        """Return the milliseconds that an event takes: `wall`, and the workers' `cpu`."""
        records = self._encode(make, count, as_commands=as_commands)

        pids = [worker.pid for worker in self._workers]
        cpu_before, started_at = read_cpu_seconds(*pids), time.perf_counter()
        outcomes = self._send(records)
        wall, cpu = time.perf_counter() - started_at, read_cpu_seconds(*pids) - cpu_before

        assert (
            sum(value.startswith(b'{"status":"accepted"') and b"withdrawn" not in value for value in outcomes) == count
        )
        return {"cpu": cpu * 1e3 / count, "wall": wall * 1e3 / count}

    def _encode(self, make: MakeEvents, count: int, *, as_commands: bool) -> list[tuple[bytes, bytes]]:
        return [
            (user.encode(), json.dumps(_convert_to_command(event) if as_commands else event).encode())
            for user, event in islice(_generate_events(make, self._sources), count)
        ]

    def _send(self, records: Sequence[tuple[bytes, bytes]]) -> list[bytes]:
        """Send keys and values, and return their outcomes."""
        for key, value in records:
            self._producer.send(self._prefix + INBOX, value, key)
        return [record.value for record in islice(self._consumer, len(records))]


def _generate_events(make: MakeEvents, sources: Mapping[int, Sources]) -> Iterator[tuple[str, Event]]:
    while True:
        for user in (f"user-{number}" for number in range(_USERS)):
            own_sources = sources[slot_of("acme", DEFAULT_AGENT, user)][:_SOURCES]
            yield from ((user, event) for event in make(user, own_sources))


def main() -> None:
    """Measure and print JSON. A ratio is the peer's time divided by the events', so it is the events' rate."""
    parser = argparse.ArgumentParser(description="Measure the inbox.")
    parser.add_argument("--events", type=int, default=4_000, help="in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--kafka", help="bootstrap servers; without them, a local broker is started")
    parser.add_argument("--release", type=Path, metavar="CHECKOUT", help="compare with this version's workers")
    options = parser.parse_args()

    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as folder, ExitStack() as exits:
        servers = options.kafka
        if not servers:
            broker = Broker(Path(folder) / "kafka")
            exits.callback(broker.stop)
            broker.start()
            servers = broker.servers
        pipeline = _Pipeline(exits, servers, Path(folder) / "own")
        release = options.release and _Pipeline(exits, servers, Path(folder) / "release", options.release)
        for each in filter(None, (pipeline, release)):
            each.store_sources(min(_USERS, options.events))

        figures = {}
        for name, make in _KINDS.items():
            send = partial(pipeline.time_events, make, options.events)
            if release:
                turns = {"events": send, "release": partial(release.time_events, make, options.events)}
            else:
                turns = {"events": send, "commands": partial(send, as_commands=True)}
            figures[name] = run_rounds(turns, options.rounds, reference="events")
    print(json.dumps(figures, indent=2))


if __name__ == "__main__":
    main()
