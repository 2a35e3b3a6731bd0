"""Generate load on a deployment: agents that publish to the command and inbox topics, and clients of both gateways.

Each records its acknowledged writes, and retries the others with the same id.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
import threading
import time
import uuid
from collections.abc import Callable
from typing import Self

import httpx
from kafka import KafkaProducer

from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import command_id, partition_of, slot_in
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.topics import INBOX
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support import sample_commands
from tests.support.path_names import repeat_name
from tests.support.publishing import inbox_event
from tests.support.turns import call_tool
from tests.support.waiting import until, until_async

TENANT = "agents"
GATEWAY_TENANT = "local"
TURNS = "agent/turns"
"""The actor that publishes turns. Each message's text is its event id, in the form `<turn>/<piece>`."""
PIECES = ("question", "call", "result", "answer")
_TIMEOUT = 120.0
_CLIENTS = 3
_TICK = 0.05


def _generate_pieces(run):
    """Yield the id and data of each event in a series of tool-calling turns, two at a time per conversation."""
    for pair in itertools.count():
        for piece, letter in itertools.product(PIECES, "ab"):
            turn = f"{run} {pair}{letter}"
            key = f"{turn}/{piece}"
            message = {
                "question": {"role": "user", "content": key},
                "call": call_tool("c1", key),
                "result": {"role": "tool", "tool_call_id": "c1", "content": key},
                "answer": {"role": "assistant", "content": key},
            }[piece]
            link = {} if piece == "question" else {"question": f"{turn}/question"}
            yield key, {"user": f"{run} {pair % 7}", "conversation": "chat", "messages": [message], **link}


class Load:
    """Generates load in background threads. `acknowledged` maps each command id to its facts' streams and subjects."""

    def __init__(self, cluster: Cluster, gateways: Callable[[], list[str]], rate: int) -> None:
        self._cluster, self._gateways, self._rate = cluster, gateways, rate
        self.acknowledged: dict[str, tuple[tuple[str, str], ...]] = {}
        self.refused: dict[str, str] = {}
        self.said: dict[str, str] = {}
        self.memories: dict[str, str] = {}
        self.lately = [0.0] * cluster.partitions
        self.erased = f"leaver-{uuid.uuid4().hex}"
        """A user who was added through the inbox and erased before the load started."""
        self.leavers: list[str] = []
        """The users who were erased by a scenario."""
        self.failures: list[str] = []
        self.published = 0
        self._stopping = threading.Event()
        self._ready, self._inbox_filled = threading.Event(), threading.Event()
        self._threads = [threading.Thread(target=lambda: self._guard(lambda: asyncio.run(self._agents())))]
        self._threads.append(threading.Thread(target=self._guard, args=[self._fill_inbox]))
        self._threads += [
            threading.Thread(target=self._guard, args=[lambda n=n: self._client(n)]) for n in range(_CLIENTS)
        ]

    def __enter__(self) -> Self:
        self._add_and_erase_person()
        self.began = time.monotonic()
        for thread in self._threads:
            thread.start()
        self._ready.wait(_TIMEOUT)
        return self

    def __exit__(self, *_: object) -> None:
        """Stop sending, and wait until everything has been acknowledged."""
        self._stopping.set()
        self.seconds = time.monotonic() - self.began
        for thread in self._threads:
            thread.join()

    def _add_and_erase_person(self) -> None:
        with contextlib.closing(KafkaProducer(bootstrap_servers=self._cluster.servers.split(","))) as producer:
            event = inbox_event(self.erased, user=self.erased, tenant=GATEWAY_TENANT)
            producer.send(self._cluster.topic(INBOX), event, self.erased.encode()).get(_TIMEOUT)
        turns = itertools.count()
        with httpx.Client(auth=repeat_name, trust_env=False, timeout=20) as http:
            until(lambda: self._insist(http, turns, "GET", f"/memories?user={self.erased}")["items"], 0.2)
            self._insist(http, turns, "DELETE", f"/people/{self.erased}", headers={"idempotency-key": self.erased})

    def _guard(self, work: Callable[[], None]) -> None:
        try:
            work()
        except BaseException as error:  # noqa: BLE001 -- reported to the waiting thread
            self.failures.append(repr(error))
            self._ready.set()

    # ---- agents on the topics ----------------------------------------------------------------------------------------

    async def _agents(self) -> None:
        """Open a session in each partition, then append events and add memories at the configured rate."""
        log, listening = KafkaLog(self._cluster), KafkaLog(self._cluster)
        await log.start()
        await listening.start()
        ends = [0] * self._cluster.partitions
        hearing = [asyncio.create_task(self._hear(listening, p, ends[p])) for p in range(self._cluster.partitions)]
        try:
            sessions = await self._sessions(log)
            self._ready.set()
            sending = set[asyncio.Task[str]]()
            numbers = itertools.count()
            due, per_tick = time.monotonic(), max(1, int(self._rate * _TICK))
            while not self._stopping.is_set():
                for _ in range(per_tick):
                    number = next(numbers)
                    user, space, session = sessions[number % len(sessions)]
                    command: Command = (
                        sample_commands.append_events(space, session, sample_commands.event(str(number)), user=user)
                        if number % 2
                        else sample_commands.add_memory(str(number), agent=f"a{number % 97}")
                    )
                    if number % 4 == 1:  # Keep opening sessions, so that kills also hit commands with several facts.
                        command = sample_commands.add_event(f"order {number // 200}", user)
                    task = asyncio.create_task(self._publish(log, command, str(number)))
                    sending.add(task)
                    task.add_done_callback(sending.discard)
                due += per_tick / self._rate
                await asyncio.sleep(max(0.0, due - time.monotonic()))
            await asyncio.gather(*sending)
            await self._until(self._inbox_filled.is_set, "the inbox does not take its records")
            await self._until(
                lambda: len(self.acknowledged) + len(self.refused) >= len(self.said), "outcomes are missing"
            )
        finally:
            for listener in hearing:
                listener.cancel()
            await asyncio.gather(*hearing, return_exceptions=True)
            await listening.close()
            await log.close()

    async def _sessions(self, log: KafkaLog) -> list[tuple[str, str, str]]:
        """Open sessions until every partition has one, and return the user, space and session of each."""
        found, partitions = list[tuple[str, str, str]](), set[int]()
        while len(partitions) < self._cluster.partitions:
            user = f"user {len(found)}"
            space = await self._answered(log, sample_commands.create_space(user))
            partitions.add(partition_of(slot_in(space), self._cluster.partitions))
            found.append((user, space, await self._answered(log, sample_commands.create_session(space, user))))
        return found

    async def _answered(self, log: KafkaLog, command: Command) -> str:
        identifier = await self._publish(log, command, "")
        await self._until(lambda: identifier in self.acknowledged, f"{identifier} is not answered")
        return own_id(self.acknowledged[identifier][0][0])

    async def _until(self, there: Callable[[], bool], what: str) -> None:
        await until_async(
            there, timeout=_TIMEOUT, explain=lambda: f"{what}: {len(self.acknowledged)} of {len(self.said)}"
        )

    async def _publish(self, log: KafkaLog, command: Command, text: str) -> str:
        identifier = str(uuid.uuid4())
        slot = slot_of_command(TENANT, identifier, command) or 0
        self.said[identifier] = text
        record = encode_command(Envelope(identifier, TENANT, "agent", slot, secrets.token_bytes(32), command))
        while True:
            try:
                await log.append(partition_of(slot, self._cluster.partitions), [record])
            except Unavailable:
                await asyncio.sleep(0.2)
            else:
                self.published += 1
                return identifier

    async def _hear(self, log: KafkaLog, partition: int, at: int) -> None:
        while True:
            try:
                heard = await log.outcomes(partition, at, 1_000)
            except Unavailable:
                await asyncio.sleep(0.2)
                continue
            for offset, record in heard:
                at = offset + 1
                outcome = decode_outcome(record)
                if record.key not in self.said:
                    continue
                if isinstance(outcome.result, Accepted):
                    self.acknowledged[record.key] = tuple((f.stream, f.subject) for f in outcome.result.facts)
                else:
                    self.refused[record.key] = outcome.result.detail
            if heard:
                self.lately[partition] = time.monotonic()

    def _fill_inbox(self) -> None:
        """Publish numbered memories and turn events, keyed by user, with default producer settings."""
        run = uuid.uuid4().hex
        pieces = _generate_pieces(run)
        with contextlib.closing(KafkaProducer(bootstrap_servers=self._cluster.servers.split(","))) as producer:
            for number in itertools.count():
                if self._stopping.wait(8 / self._rate):
                    break
                user, key = f"{run} {number % 13}", f"{run} {number}"
                self.said[command_id(TENANT, "inbox", key)] = str(number)
                event = inbox_event(key, user=user, text=str(number), tenant=TENANT, source="inbox")
                producer.send(self._cluster.topic(INBOX), event, user.encode())

                key, data = next(pieces)
                self.said[command_id(TENANT, TURNS, key)] = key
                event = inbox_event(key, type="conversations.add.v1", data=data, tenant=TENANT, source=TURNS)
                for _ in range(2 if number % 5 == 0 else 1):  # An agent retries, too.
                    producer.send(self._cluster.topic(INBOX), event, data["user"].encode())
            producer.flush()
        self._inbox_filled.set()

    # ---- clients of the gateways -------------------------------------------------------------------------------------

    def _client(self, number: int) -> None:
        """Add memories through one gateway, and immediately read them through the other."""
        turns = itertools.count(number)
        with httpx.Client(auth=repeat_name, trust_env=False, timeout=20) as http:
            for n in itertools.count():
                if self._stopping.wait(12 / self._rate):  # Pace the clients, or they would use all spare CPU.
                    return
                text, key = f"client {number} says {n}", str(uuid.uuid4())
                body = {"agentID": f"c{n % 31}", "invokerID": "i", "content": text}
                made = self._insist(http, turns, "POST", "/v1/memories", json=body, headers={"Idempotency-Key": key})
                self.memories[made["id"]] = text
                shown = self._insist(http, turns, "GET", f"/v1/memories({made['id']})")
                assert shown["content"] == text

    def _insist(
        self, http: httpx.Client, turns: itertools.count[int], method: str, path: str, **more: object
    ) -> dict[str, str]:
        """Try the gateways in turn until one responds."""
        deadline = time.monotonic() + _TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(httpx.TransportError):
                urls = self._gateways()
                answer = http.request(method, urls[next(turns) % len(urls)] + path, **more)  # type: ignore[arg-type]
                if answer.is_success:
                    found: dict[str, str] = answer.json()
                    return found
                assert answer.status_code in {503, 504}, f"{answer.status_code} {answer.text[:300]}"
            time.sleep(0.1)
        message = f"{method} {path} was not answered in {_TIMEOUT:.0f} s"
        raise AssertionError(message)
