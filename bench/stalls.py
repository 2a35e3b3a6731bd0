"""Measure how long another tenant waits while one user sends the most costly requests that the limits allow.

    python -m bench.stalls [--scale 1] [NAME…]

The other tenant counts its memories and adds messages all the while, also while a case stores its texts. The exit code
is 1 if a read has waited for half a second. On a busy machine, go by the server's CPU time during that wait (Linux).
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

import httpx2

from bench.chat import read_cpu_seconds
from mnemolog import Memory
from mnemolog.domain.events import cloud_event
from mnemolog.http_client import create_client
from mnemolog.process.server_process import ServerProcess, run_json

_GOAL_SECONDS = 0.5
_TIMEOUT_SECONDS = 900
_READ_PAUSE_SECONDS, _WRITE_PAUSE_SECONDS = 0.05, 0.25
_TEXT_BYTES = 1_000_000
_BODY_BYTES = 4_000_000


class Caller(NamedTuple):
    """The user whose requests are costly. `scale` is the fraction of each limit that the user takes."""

    memory: Memory
    http: httpx2.Client
    user: str
    scale: float

    def scaled(self, limit: int) -> int:
        """Return the user's share of a limit."""
        return max(1, round(limit * self.scale))

    def fill(self, unit: str) -> str:
        """Return as long a run of `unit` as a message may have."""
        return unit * (self.scaled(_TEXT_BYTES) // len(unit.encode()))


class Wait(NamedTuple):
    """How long a request has waited, and the server's CPU time meanwhile."""

    seconds: float
    cpu_seconds: float


def make_log(characters: int, seed: int) -> str:
    """Return a service's log, whose lines all share most of their words."""
    chance = random.Random(seed)
    lines = [
        f"2026-05-04 12:{chance.randrange(60):02}:{chance.randrange(60):02} {chance.choice(['INFO', 'WARN'])}"
        f" worker-{chance.randrange(8)} {chance.choice(['checkout', 'invoice'])} request {chance.randrange(10**6)}"
        f" took {chance.randrange(900)} ms"
        for _ in range(characters // 70 + 1)
    ]
    return "\n".join(lines)


def undo_long_version(caller: Caller) -> None:
    """Append a line to a long memory, and plan to undo that."""
    entry = caller.memory.add(make_log(caller.scaled(_TEXT_BYTES), 1), user=caller.user)
    caller.memory.update(entry.id, text=f"{entry.text}\nThe disk was replaced.")
    caller.memory.undo(user=caller.user, memory=entry.id, version=2)


def ask_for_plans(caller: Caller) -> None:
    """Ask about tomorrow after messages that name that day, and go on with a run of one character."""
    messages = [{"role": "user", "text": f"Tomorrow {number} {'_' * 2_000}"} for number in range(caller.scaled(100))]
    caller.memory.conversation("forms", user=caller.user).add_many(messages)
    caller.memory.conversation("plans", user=caller.user).begin_turn("What do I need to do tomorrow?")


def undo_listed_prices(caller: Caller) -> None:
    """Plan to undo wrong prices, which an answer has listed in one line."""
    count = caller.scaled(_TEXT_BYTES) // 31 + 1
    prices = [f"Part {100_000 + 7 * number} costs {20 + number % 70}.50 euros" for number in range(count)]
    entry = caller.memory.add("\n".join(prices).replace(".50", ".90"), user=caller.user)
    caller.memory.update(entry.id, text="\n".join(prices))
    turn = caller.memory.conversation("shop", user=caller.user).begin_turn("How many euros does a part cost?")
    turn.finish(", ".join(prices))
    caller.memory.undo(user=caller.user, memory=entry.id, version=2)


def erase_pasted_log(caller: Caller) -> None:
    """Plan to erase a pasted log, whose answer has a similar one."""
    turn = caller.memory.conversation("ops", user=caller.user).begin_turn(make_log(caller.scaled(_TEXT_BYTES), 1))
    turn.finish(make_log(caller.scaled(_TEXT_BYTES), 2))
    caller.memory.plan_erasure(user=caller.user, about=turn.question.id)


def search_ligatures(caller: Caller) -> None:
    """Look for a phrase in a message whose characters each become 18 when they are normalized."""
    caller.memory.conversation("signs", user=caller.user).add("user", caller.fill("\ufdfa"))
    caller.memory.plan_erasure(user=caller.user, containing="hunter2")


def follow_reasoning_tags(caller: Caller) -> None:
    """Take a turn after five answers that repeat a lone closing tag."""
    chat = caller.memory.conversation("stuck", user=caller.user)
    for number in range(5):
        answer = f"{number}{caller.fill(' </think>')}"
        chat.add_many([{"role": "user", "text": "Hello"}, {"role": "assistant", "text": answer}])
    chat.begin_turn("What do you think?")


def continue_long_chat(caller: Caller) -> None:
    """Take a turn with the largest window after ten answers of the largest size."""
    chat = caller.memory.conversation("logs", user=caller.user)
    answer = make_log(caller.scaled(_TEXT_BYTES), 1)
    for number in range(10):
        chat.add_many([{"role": "user", "text": "More logs"}, {"role": "assistant", "text": f"{number}\n{answer}"}])
    chat.begin_turn("Which invoice took longest?", window=1_000_000)


def import_many_agents(caller: Caller) -> None:
    """Preview the import of answers of many agents, each of which was given many unknown items."""
    caller.memory.conversation("seed", user=caller.user).begin_turn("Tea?").finish("Assam.")
    export = caller.memory.export(user=caller.user)
    answer = export["messages"][-1]
    export["messages"] = [
        answer
        | {"id": f"m{number}", "agent": f"a{number}"}
        | {"given": [{"id": f"{number:08x}-0000-8000-8000-{item:012x}", "version": 1} for item in range(20)]}
        for number in range(caller.scaled(_BODY_BYTES) // 1_600 + 1)
    ]
    caller.http.post(f"/people/{caller.user}/import", json={"export": export, "dry_run": True}).raise_for_status()


def list_repeats(caller: Caller) -> None:
    """Ask which of its many long sources an answer repeats."""
    sources = [caller.memory.add(make_log(20_000, seed), user=caller.user) for seed in range(caller.scaled(100))]
    given = [{"id": source.id, "version": 1} for source in sources]
    answer = {"role": "assistant", "text": make_log(20_000, 0), "given": given}
    (stored,) = caller.memory.conversation("logs", user=caller.user).add_many([answer])
    caller.http.get(f"/messages/{stored.id}/repeats").raise_for_status()


def publish_many_messages(caller: Caller) -> None:
    """Publish as many short messages as one request may have, and wait until they are stored."""
    target = {"agent": "assistant", "invoker": caller.user, "group": "flood"}
    parts = [{"role": "USER", "content": "Hi"}] * 200
    events = [
        cloud_event.encode_event(f"flood-{number}", "message.add-messages.v1", target, parts, source="b", tenant="acme")
        for number in range(caller.scaled(500))
    ]
    headers = {"content-type": "application/cloudevents-batch+json"}
    caller.http.post("/commands", content=b"[%b]" % b",".join(events), headers=headers).raise_for_status()
    caller.memory.conversation("flood", user=caller.user).add("user", "Done.")


CASES: dict[str, Callable[[Caller], None]] = {
    case.__name__: case
    for case in (
        undo_long_version,
        ask_for_plans,
        undo_listed_prices,
        erase_pasted_log,
        search_ligatures,
        follow_reasoning_tags,
        continue_long_chat,
        import_many_agents,
        list_repeats,
        publish_many_messages,
    )
}


def find_longest_wait(send: Callable[[], httpx2.Response], pause: float, pid: int, done: threading.Event) -> Wait:
    """Send a request again and again until `done`. Return the longest wait, and the most CPU time during one."""
    longest = Wait(0.0, 0.0)
    while not done.wait(pause):
        begun_at, cpu_seconds = time.monotonic(), read_cpu_seconds(pid)
        send().raise_for_status()
        wait = Wait(time.monotonic() - begun_at, read_cpu_seconds(pid) - cpu_seconds)
        longest = Wait(*map(max, longest, wait))
    return longest


def measure_case(work: Callable[[], None], bystander: httpx2.Client, pid: int) -> tuple[Wait, Wait]:
    """Return the longest waits of the bystander's reads and writes during the work."""
    read = partial(bystander.get, "/memories/count")
    write = partial(bystander.post, "/conversations/c/messages", json={"messages": [{"role": "user", "text": "Hi"}]})
    done = threading.Event()
    with ThreadPoolExecutor(2) as pool:
        reading = pool.submit(find_longest_wait, read, _READ_PAUSE_SECONDS, pid, done)
        writing = pool.submit(find_longest_wait, write, _WRITE_PAUSE_SECONDS, pid, done)
        try:
            work()
        finally:
            done.set()
        return reading.result(), writing.result()


def connect(url: str, token: str) -> httpx2.Client:
    """Return an HTTP client with a token."""
    client = create_client(url, timeout=_TIMEOUT_SECONDS)
    client.base_url = httpx2.URL(url)
    client.headers["authorization"] = f"Bearer {token}"
    return client


def run_cases(folder: Path, names: Sequence[str], scale: float) -> float:
    """Print a line for each case, and return the longest wait of a read."""
    token = run_json("tokens", "create", "--data", str(folder), "--tenant", "acme", "--role", "program")["token"]
    other_token = run_json("tokens", "create", "--data", str(folder), "--tenant", "globex", "--user", "bob")["token"]
    server = ServerProcess(folder, environment={**os.environ, "MNEMOLOG_MODEL": "hashing"})
    longest = 0.0
    try:
        url = server.wait_ready().url
        with (
            Memory(url, token=token, patience=_TIMEOUT_SECONDS) as memory,
            connect(url, token) as http,
            connect(url, other_token) as bystander,
        ):
            for name in names:
                cpu_seconds = read_cpu_seconds(server.pid)
                work = partial(CASES[name], Caller(memory, http, name, scale))
                read, write = measure_case(work, bystander, server.pid)
                longest = max(longest, read.seconds)
                sys.stdout.write(
                    f"{name}: {read_cpu_seconds(server.pid) - cpu_seconds:.1f} CPU s;"
                    f" a read waited {read.seconds:.2f} s ({read.cpu_seconds:.2f} CPU s),"
                    f" a write {write.seconds:.2f} s ({write.cpu_seconds:.2f} CPU s)\n"
                )
                sys.stdout.flush()
    finally:
        server.kill()
    return longest


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the named cases, or all."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(CASES))
    parser.add_argument("--scale", type=float, default=1.0, help="the fraction of each limit")
    options = parser.parse_args(arguments)
    if unknown := sorted(set(options.names) - CASES.keys()):
        parser.error(f"no such case: {', '.join(unknown)}")

    with tempfile.TemporaryDirectory() as scratch:
        longest = run_cases(Path(scratch, "data"), options.names or list(CASES), options.scale)
    return 1 if longest >= _GOAL_SECONDS else 0


if __name__ == "__main__":
    sys.exit(main())
