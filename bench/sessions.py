"""Agents' own events on a folder, in CPU time: a write beside a message, and a read as the user's data grows.

The model is `hashing`, and nothing is searched, so a message's cost includes no embedding.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from itertools import islice
from pathlib import Path

from bench.rounds import run_rounds, time_work
from mnemolog import Memory, SessionEvent, TurnEvent
from mnemolog.producers import Accepted

_FEW, _SESSIONS, _EVENTS = 100, 10_000, 100_000
_ROUNDS, _CALLS, _BATCH, _LAST = 9, 100, 500, 20
_TEXT = "Parcel ZX81 has left the depot in Oslo, and should arrive on Monday. " * 3


def measure_sessions(path: Path) -> dict[str, float]:
    """Return the CPU time of each kind of work, and its median ratio to the reference of the same round."""
    return _compare_writes(path) | _compare_reads(path)


def _compare_writes(path: Path) -> dict[str, float]:
    def publish_turns(_round: int) -> None:
        messages = [{"role": "user", "content": _TEXT}]
        _publish(memory, (TurnEvent(user="ida", conversation=n % 10, messages=messages) for n in range(_BATCH)))

    def publish_events(_round: int) -> None:
        _publish(memory, (_make_event(n % 10) for n in range(_BATCH)))

    with Memory(path / "writes", model="hashing") as memory:
        added = {
            "add a message": _repeat(partial(memory.conversation(0, user="ida").add, "user", _TEXT)),
            "add an event": _repeat(partial(memory.session(0, user="ida").add, "order.shipped", {"note": _TEXT})),
        }
        published = _compare({"publish a turn": publish_turns, "publish an event": publish_events}, _BATCH)
        return published | _compare(added, _CALLS)


def _compare_reads(path: Path) -> dict[str, float]:
    """Read the session that was opened in the middle, so that no scan finds it early. Each size has its own folder."""
    sizes = {"few of both": (_FEW, _FEW), "many sessions": (_SESSIONS, _FEW), "many events": (_FEW, _EVENTS)}
    reads = {}
    with ExitStack() as stack:
        for name, (sessions, events) in sizes.items():
            memory = stack.enter_context(Memory(path / name, model="hashing"))
            _publish(memory, map(_make_event, [*range(sessions), *[sessions // 2] * (events - 1)]))

            read = partial(memory.session(sessions // 2, user="ida").events, last=_LAST)
            assert [event.sequence for event in read()] == [*range(events)][-_LAST:]
            reads[f"read the last 20, {name}"] = _repeat(read)
        return _compare(reads, _CALLS)


def _compare(works: dict[str, Callable[[int], object]], items: int) -> dict[str, float]:
    """Time each work in turn. The first is the reference."""
    reference, *others = works
    costs = run_rounds({name: partial(time_work, work, items) for name, work in works.items()}, _ROUNDS, reference)
    ratios = {f"{name}, ratio": costs[name]["cpu ratio"] for name in others}
    return {f"{name}, CPU ms": cost["cpu"] for name, cost in costs.items()} | ratios


def _repeat(call: Callable[[], object]) -> Callable[[int], object]:
    return lambda _round: [call() for _ in range(_CALLS)]


def _make_event(session: int) -> SessionEvent:
    return SessionEvent(user="ida", session=session, type="order.shipped", body={"note": _TEXT})


def _publish(memory: Memory, events: Iterable[SessionEvent | TurnEvent]) -> None:
    remaining = iter(events)
    with memory.publisher() as publisher:
        while receipts := [publisher.publish(event) for event in islice(remaining, _BATCH)]:
            assert all(isinstance(outcome.result, Accepted) for outcome in publisher.outcomes(receipts, 600))
            memory.wait_visible(receipts[-1])
