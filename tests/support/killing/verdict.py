"""Invariants after any kill: nothing is lost, duplicated or restored, and the views match the log."""

from __future__ import annotations

from collections import defaultdict

import httpx

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryErased
from mnemolog.domain.aggregates.space import SaltCreated
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.projector import Projector
from mnemolog.projections.qdrant_index.client import Collection
from mnemolog.projections.qdrant_index.client import connect as connect_qdrant
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.doubles.store import MemoryStore
from tests.support.killing.load import PIECES, TURNS, Load
from tests.support.killing.processes import Deployment
from tests.support.killing.qdrant_nodes import QdrantCluster
from tests.support.qdrants import versions
from tests.support.system.sequencers import everything
from tests.support.waiting import until_async

_TIMEOUT = 60.0


async def verdict(deployment: Deployment, load: Load) -> int:
    """Check all facts, and return their number. Raises AssertionError."""
    assert not load.failures, load.failures
    assert not load.refused, list(load.refused.items())[:3]
    log = KafkaLog(deployment.cluster)
    store = RedisStore(connect(deployment.redis.url), app=deployment.app)
    facts: list[Fact] = []
    texts: dict[str, int] = {}
    try:
        await log.start()
        for partition in range(deployment.cluster.partitions):
            facts += _decoded(await everything(log, "facts", partition))
            texts |= await _same_views(log, store, partition)
    finally:
        await store.close()
        await log.close()
    _check_erased(facts, load.erased)
    _check_leavers(deployment, load.leavers)
    _whole(facts)
    _kept(facts, load)
    _check_inbox_order(facts)
    _check_turns(facts)
    if deployment.qdrant is not None:
        await _same_vectors(deployment.qdrant.url, deployment.app, texts)
    if isinstance(deployment.qdrant, QdrantCluster):
        deployment.qdrant.check_replicas(deployment.app, facts)
    return len(facts)


def _decoded(records: list[FactRecord]) -> list[Fact]:
    kept = [record for record in records if record.key != CONTROL_KEY and record.value is not None]
    assert len({record.key for record in kept}) == len(kept), "a fact stands there twice"
    return [decode_fact(record) for record in kept]


def _check_erased(facts: list[Fact], person: str) -> None:
    """Check that the erased user's memory was added only once. Kafka keeps the original fact for an hour."""
    added = {fact.stream for fact in facts if isinstance(fact.payload, MemoryAdded) and fact.payload.invoker == person}
    erased = {fact.stream for fact in facts if isinstance(fact.payload, MemoryErased)}
    assert added, "the person who was to be erased never arrived"
    assert len(added) == 1, f"an erased person has returned, in {sorted(added - erased)}"


def _check_leavers(deployment: Deployment, people: list[str]) -> None:
    """Check that the views, once caught up, contain no data of the erased users."""
    for person in people:
        answer = httpx.get(f"{deployment.gateways[1].url}/memories?user={person}", timeout=_TIMEOUT, trust_env=False)
        assert not answer.raise_for_status().json()["items"], f"an erased person has returned: {answer.text[:300]}"


def _whole(facts: list[Fact]) -> None:
    """Check stream versions, slot ordinals and sequence ids for gaps and duplicates."""
    versions, ordinals, events = (defaultdict[object, list[int]](list) for _ in range(3))
    commands = defaultdict[tuple[str, int], list[int]](list)
    for fact in facts:
        versions[fact.stream].append(fact.version)
        ordinals[fact.slot].append(fact.ordinal)
        commands[fact.command, fact.of].append(fact.nth)
        if fact.subject.startswith("event/"):
            events[fact.stream].append(int(fact.subject.removeprefix("event/")))
    for numbers in (versions, ordinals, events):
        for where, found in numbers.items():
            assert found == list(range(len(found))), f"{where}: {found[:50]}"
    for (command, count), indexes in commands.items():
        assert indexes == list(range(count)), f"command {command} has the facts {indexes} of {count}"
    assert len(commands) == len({command for command, _ in commands}), "a command was decided twice"


def _check_inbox_order(facts: list[Fact]) -> None:
    by_key = defaultdict(list)
    for fact in facts:
        if fact.actor == "inbox":
            by_key[fact.payload.invoker].append(int(fact.payload.content))
    assert by_key, "nothing came through the inbox"
    for key, numbers in by_key.items():
        assert numbers == sorted(set(numbers)), f"{key}: {numbers}"


def _check_turns(facts: list[Fact]) -> None:
    """Check that each published turn is complete and in order, and that each reply links to the right question."""
    turns = defaultdict(list)
    for fact in facts:
        if fact.actor == TURNS:
            turns[fact.payload.content.partition("/")[0]].append(fact)
    assert any(len(pieces) == len(PIECES) for pieces in turns.values()), "no turn was published to its end"

    for turn, (question, *replies) in turns.items():
        texts = [fact.payload.content for fact in (question, *replies)]
        assert texts == [f"{turn}/{piece}" for piece in PIECES[: len(texts)]], texts
        assert all(f"message/{reply.payload.question}" == question.subject for reply in replies), turn


def _kept(facts: list[Fact], load: Load) -> None:
    """Check that every acknowledged write is stored unchanged."""
    there = defaultdict[str, list[tuple[str, str]]](list)
    texts: dict[str, str] = {}
    for fact in facts:
        if isinstance(fact.payload, SaltCreated):  # The salt's fact doesn't appear in any outcome.
            continue
        if getattr(fact.payload, "session", None):  # The outcome omits the session opened by a named event.
            there[fact.command].clear()
        there[fact.command].append((fact.stream, fact.subject))
        text = getattr(fact.payload, "content", None)
        if isinstance(text, str):
            texts[fact.stream.rpartition("/")[2]] = text
    for command, landed in load.acknowledged.items():
        assert tuple(there[command]) == landed, f"{command}, acknowledged as {landed}, has {there[command]}"
    for memory, text in load.memories.items():
        assert texts.get(memory) == text, f"memory {memory} holds {texts.get(memory)!r}, not {text!r}"


async def _same_views(log: KafkaLog, store: RedisStore, partition: int) -> dict[str, int]:
    """Check that Redis, once caught up, matches a fold of the log (guarantee 6).

    Returns the versions of the texts of all memories, by id.
    """
    memory = MemoryStore()
    projector = Projector(log, memory, partition)
    while await projector.step():
        pass
    store.expect(partition, await log.end(partition))

    async def has_caught_up() -> bool:
        checkpoint = await store.checkpoint(partition)
        return checkpoint is not None and checkpoint.offset >= await log.end(partition)

    await until_async(has_caught_up, 0.05, timeout=_TIMEOUT, explain=lambda: f"the views of partition {partition} lag")
    rows, places = memory.all_rows.get(partition, {}), memory.all_places.get(partition, {})
    keys = list(rows)
    for first in range(0, len(keys), 500):
        part = keys[first : first + 500]
        assert await store.rows(partition, part) == [rows[key] for key in part]
    for index in {index for index, _ in places.values()}:
        assert await store.count(partition, index) == await memory.count(partition, index), index
    return {str(row["id"]): int(row["text_version"]) for row in rows.values() if "text_version" in row}


async def _same_vectors(url: str, app: str, texts: dict[str, int]) -> None:
    """Check that Qdrant, once caught up, has exactly one vector per text."""
    client, where = connect_qdrant(url), Collection(app, HashingEmbedder.model, HashingEmbedder.dimension)
    await until_async(
        lambda: versions(client, where),
        0.1,
        accept=lambda found: found == texts,
        timeout=_TIMEOUT,
        explain=lambda: f"Qdrant has other points than those of the {len(texts)} texts",
    )
    await client.close()
