"""Measure the CPU time of event queries and batches: `python -m bench.event_queries`. Starts Kafka and Redis (Linux).

1. Two stores hold 50 rare events, spread evenly among 2,000 and among 100,000 other events of 50 users. On Kafka, the
   stores are two tenants of one deployment with four partitions. Rounds alternate between the stores.
2. On Kafka, query time includes the client, gateway and Redis. Write time also includes the worker and broker.
3. The type index's size is the memory that Redis frees when the 100,000 events are removed from it.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from os import environ
from pathlib import Path

from bench.kafka_size import Stack, configure
from bench.rounds import Cost, read_cpu_seconds, run_rounds
from mnemolog import Memory
from mnemolog.domain.values.view_ops import Unrank
from mnemolog.process.server_process import run, run_json
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.views import keys

_FEW, _MANY, _RARE = 2_000, 100_000, 50
_PARTITIONS, _ROUNDS, _CALLS, _BATCH, _FILL_BATCH = 4, 9, 20, 10, 200
_TYPE, _BODY = "order.shipped", {"note": "Parcel ZX81 has left the depot in Oslo."}
_EVENT = {"type": _TYPE, "body": _BODY}


def _fill(memory: Memory, others: int) -> None:
    for user in range(_RARE):
        session = memory.session("order", user=user)
        for remaining in range(others // _RARE, 0, -_FILL_BATCH):
            session.add_many([_EVENT] * min(remaining, _FILL_BATCH))
        session.add("order.cancelled", _BODY)


def _query(memory: Memory) -> None:
    assert len(memory.events(type="order.cancelled", limit=_RARE)) == _RARE


def _time(call: Callable[[], object], items: int, pids: Sequence[int], _round: int) -> Cost:
    before = time.process_time() + read_cpu_seconds(*pids)
    for _ in range(_CALLS):
        call()
    return {"cpu": (time.process_time() + read_cpu_seconds(*pids) - before) * 1e3 / _CALLS / items}


def _compare(works: Mapping[str, Callable[[int], Cost]]) -> None:
    for name, cost in run_rounds(works, _ROUNDS, next(iter(works))).items():
        sys.stdout.write(f"  {name}: {cost['cpu']} ms, ratio {cost.get('cpu ratio', 1)}\n")


def _measure(stores: Mapping[int, Memory], readers: Sequence[int] = (), writers: Sequence[int] = ()) -> None:
    queries = {}
    for others, memory in stores.items():
        _fill(memory, others)
        queries[f"{_RARE} rare events among {others:,}"] = partial(_time, partial(_query, memory), 1, readers)
    _compare(queries)

    session, pids = stores[_FEW].session("writes", user="ida"), [*readers, *writers]
    alone = partial(_time, partial(session.add, _TYPE, _BODY), 1, pids)
    batched = partial(_time, partial(session.add_many, [_EVENT] * _BATCH), _BATCH, pids)
    _compare({"an event alone": alone, f"an event in a batch of {_BATCH}": batched})


async def _empty_type_index(tenant: str) -> int:
    """Remove the common events from the type index, and return the count."""
    store, removed = RedisStore(connect(environ["MNEMOLOG_REDIS"])), 0
    for partition in range(_PARTITIONS):
        while entries := await store.page(partition, keys.by_event_type(tenant, _TYPE), limit=1_000):
            checkpoint = await store.checkpoint(partition)
            assert checkpoint is not None
            ops = [Unrank(key, "kind") for _, key, _ in entries]
            await store.apply(partition, checkpoint.offset, ops, checkpoint._replace(offset=checkpoint.offset + 1))
            removed += len(entries)
    await store.close()
    return removed


def _measure_on_kafka(stack: Stack) -> None:
    configure(partitions=_PARTITIONS, write_wait=55, tenant_rate=0)
    run("topics", "create")
    with stack.worker("all", "worker") as worker, stack.gateway("gateway") as gateway, ExitStack() as clients:
        stores = {}
        for others in (_FEW, _MANY):
            token = run_json("tokens", "create", "--tenant", f"t{others}")["token"]
            stores[others] = clients.enter_context(Memory(gateway.url, token=token))
        assert stack.broker.pid is not None
        _measure(stores, [gateway.pid, stack.redis.info()["process_id"]], [worker.pid, stack.broker.pid])

    before = stack.redis.info()["used_memory"]
    removed = asyncio.run(_empty_type_index(f"t{_MANY}"))
    freed = before - stack.redis.info()["used_memory"]
    sys.stdout.write(f"  the index by type: {freed / removed:.0f} bytes of Redis memory per event\n")


def main() -> None:
    """Measure both runtimes, and print the figures."""
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as root:
        sys.stdout.write("Embedded mode\n")
        with Memory(Path(root, "few"), model="hashing") as few, Memory(Path(root, "many"), model="hashing") as many:
            _measure({_FEW: few, _MANY: many})

        sys.stdout.write("Kafka\n")
        with ExitStack() as exits:
            _measure_on_kafka(Stack(Path(root), exits))


if __name__ == "__main__":
    main()
