"""The tasks of each compared system, and the process that times them.

`python -m bench.events.tasks CHECKOUT WORKLOAD PIDS PLACE [TOKEN]` opens a folder or a server with the mnemolog of that
checkout, or a database with the peer if CHECKOUT is empty. It prints the names of its tasks. Then it runs each task
that is named on standard input, and prints the answer with the CPU time of this process and of PIDS.
"""

from __future__ import annotations

import gc
import json
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from bench.events.traces import RESULT, Json, Run
from bench.events.workload import (
    ALL_OF_A_TYPE,
    CHANGES,
    COUNT,
    FEED_PAGES,
    FOLLOWED,
    PAGE_COUNT,
    PAGES,
    REPLAYS,
    SESSIONS,
    STREAM,
    SUM,
    Workload,
    count_spans,
)
from bench.rounds import read_cpu_seconds

FILL = "fill"
Tasks = dict[str, Callable[[], Any]]
"""Each task returns events, or counts."""
_IDLE_SHARE = 0.04


def _open_mnemolog(exits: ExitStack, workload: Workload, place: str, token: str | None = None) -> Tasks:
    from mnemolog import Memory, SessionEvent
    from mnemolog.domain.values.outcomes import Accepted

    memory = exits.enter_context(Memory(place, token=token, patience=600))

    def append(runs: Iterable[Run], prefix: str) -> Iterator[Any]:
        for user, name, events in runs:
            yield from memory.session(prefix + name, user=user).add_many(events)

    def read_pages() -> list[Any]:
        pages = [memory.events(order="newest", limit=50)]
        while len(pages) < PAGE_COUNT and pages[-1].next:
            pages.append(memory.events(order="newest", limit=50, after=pages[-1].next))
        return [event for page in pages for event in page]

    def follow() -> list[Any]:
        return list(islice((change.event for change in memory.changes() if change.event), FOLLOWED))

    stream = workload.list_appends()[STREAM]

    def publish() -> Counter[str]:
        prefix = uuid.uuid4().hex
        with memory.publisher() as publisher:
            receipts = [
                publisher.publish(SessionEvent(user=user, session=prefix + name, **event))
                for user, name, (event,) in stream
            ]
            return Counter(
                accepted=sum(isinstance(outcome.result, Accepted) for outcome in publisher.outcomes(receipts, 600))
            )

    tasks = _list_writes(workload, append) | {
        STREAM: publish,
        REPLAYS: lambda: [event for user in workload.replayed_users for event in memory.replay(user=user).events],
        **{name: partial(memory.events, where=scan.where) for name, scan in workload.scans.items()},
        ALL_OF_A_TYPE: partial(memory.events, type=RESULT),
        COUNT: lambda: Counter(event.type for event in memory.events()),
        SESSIONS: lambda: [one for user, name in workload.sessions for one in memory.session(name, user=user).events()],
        PAGES: read_pages,
    }
    if hasattr(memory, "count_events"):  # An earlier release has neither call.
        tasks |= {COUNT: partial(memory.count_events, by="type"), CHANGES: follow}
    if hasattr(memory, "sum_events"):
        tasks[SUM] = partial(memory.sum_events, "body.usage.input_tokens", by="type")
    if place.startswith("http"):
        tasks[FEED_PAGES] = partial(_poll_feed, place, token)
    return tasks


def _poll_feed(url: str, token: str | None) -> Counter[str]:
    import httpx2

    kinds, after = Counter[str](), "start"
    with httpx2.Client(
        base_url=url, headers={"authorization": f"Bearer {token}"} if token else {}, timeout=600
    ) as http:
        for _ in range(PAGE_COUNT):
            page = http.get("/audit/changes", params={"after": after, "limit": 100}).raise_for_status().json()
            kinds.update(entry["what"] for entry in page["entries"])
            after = page["latest"]
    assert kinds["event-appended"]
    return kinds


def _open_peer(exits: ExitStack, workload: Workload, path: str) -> Tasks:
    from bench.events.peer import EventStore

    store = EventStore(path)
    exits.callback(store.close)

    def select(holds: Callable[[Json], bool]) -> list[Any]:
        return [event for event in store.follow() if holds(event.body)]

    return _list_writes(workload, store.append) | {
        **{name: partial(select, scan.holds) for name, scan in workload.scans.items()},
        ALL_OF_A_TYPE: lambda: list(store.follow(only_results=True)),
        COUNT: lambda: Counter(event.type for event in store.follow()),
        SESSIONS: lambda: [event for user, name in workload.sessions for event in store.read(user, name)],
        CHANGES: lambda: list(islice(store.follow(), FOLLOWED)),
    }


def _list_writes(workload: Workload, append: Callable[[Iterable[Run], str], Iterator[Any]]) -> Tasks:
    """Return the tasks that write. `append` takes a prefix for the sessions' names, and yields the stored events."""

    def append_anew(runs: Sequence[Run]) -> list[Any]:
        return list(append(runs, uuid.uuid4().hex))

    tasks: Tasks = {name: partial(append_anew, runs) for name, runs in workload.list_appends().items()}
    return tasks | {FILL: lambda: Counter(event.type for event in append(workload.read_runs(), ""))}


def _wait_until_idle(pids: Sequence[int]) -> None:
    """Wait for background work, such as a new gateway's first pass over the log."""
    while True:
        before = time.process_time() + read_cpu_seconds(*pids)
        time.sleep(0.5)
        if time.process_time() + read_cpu_seconds(*pids) - before < 0.5 * _IDLE_SHARE:
            return


def main() -> None:
    """Run tasks until standard input ends."""
    checkout, folder, listed_pids, *arguments = sys.argv[1:]
    pids = json.loads(listed_pids)
    sys.path.insert(0, checkout)
    with ExitStack() as exits:
        tasks = (_open_mnemolog if checkout else _open_peer)(exits, Workload(Path(folder)), *arguments)
        _wait_until_idle(pids[:1])
        print(json.dumps(list(tasks)), flush=True)
        for line in sys.stdin:
            gc.collect()
            before = time.process_time() + read_cpu_seconds(*pids)
            result = tasks[line.strip()]()
            spent = time.process_time() + read_cpu_seconds(*pids) - before
            result = result if isinstance(result, Counter) else count_spans(event.body for event in result)
            print(json.dumps([spent * 1e3, result]), flush=True)


if __name__ == "__main__":
    main()
