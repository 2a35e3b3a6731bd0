"""Apply load to a deployment, and measure its CPU time or latency."""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import accumulate

from bench.pipeline.deployment import Deployment, Schedule, Turn

BACKLOG = 0
"""A special rate that publishes all turns at once."""
USERS = 1_000
_ANSWER_CHARACTERS = 1_000
_WORDS = (
    "I you we the a of to and for with my your order parcel invoice refund garden train ticket recipe sister weekend "
    "painting because after before really should would have been going think great Tuesday, today. please. café"
)


def make_turn(chance: random.Random) -> Turn:
    """Return a short question with a long answer."""
    messages = [
        {"role": "user", "text": _make_text(chance, 15)},
        {"role": "assistant", "text": _make_text(chance, 250)[:_ANSWER_CHARACTERS]},
    ]
    return {"user": f"user-{chance.randrange(USERS)}", "conversation": "chat", "messages": messages}


def make_line(chance: random.Random) -> Turn:
    """Return a single chat line, of 25 words on average."""
    return {**make_turn(chance), "messages": [{"role": "user", "text": _make_text(chance, chance.randint(10, 40))}]}


def _make_text(chance: random.Random, words: int) -> str:
    return " ".join(chance.choices(_WORDS.split(), k=words))


def make_schedule(make: Callable[[random.Random], Turn], count: int, rate: int, seed: int = 0) -> Schedule:
    """Return randomly spaced turns with exactly this mean rate. Every system gets the same schedule."""
    chance = random.Random(f"{count} {rate} {seed}")
    delays = [chance.expovariate(1) for _ in range(count)]
    scale = count / rate / sum(delays) if rate != BACKLOG else 0
    return [(delay * scale, make(chance)) for delay in delays]


def measure_cpu(deployment: Deployment, schedule: Schedule) -> dict[str, float]:
    """Return each process's CPU ms per turn until all have arrived, including idle time."""
    if any(delay for delay, _ in schedule):
        before = deployment.read_cpu()
        deployment.publish(schedule)
        publisher_seconds, _ = deployment.wait_published()
    else:
        with deployment.hold_back():
            deployment.publish(schedule)
            publisher_seconds, _ = deployment.wait_published()
            before = deployment.read_cpu()

    deployment.wait_until(lambda: deployment.count_arrived() == deployment.sent.total())
    seconds = {"publisher": publisher_seconds}
    seconds |= {name: after - before[name] for name, after in deployment.read_cpu().items()}
    return {name: value * 1_000 / len(schedule) for name, value in seconds.items()}


def measure_latency(deployment: Deployment, schedule: Schedule, poll_seconds: float, step: int = 1) -> list[float]:
    """Measure the latency in ms from `publish` to arrival, sampling every `step`th turn.

    CPU time is not measured, because polling would inflate it. Turns are awaited in order, so one that overtakes
    another counts as arriving with it.
    """
    counts = Counter(deployment.sent)
    deployment.publish(schedule)
    started_at = time.monotonic()

    arrivals = []
    for number, due in enumerate(accumulate(delay for delay, _ in schedule)):
        _, turn = schedule[number]
        user = turn["user"]
        counts[user] += len(turn["messages"])
        if number % step:
            continue

        time.sleep(max(0, started_at + due - time.monotonic()))
        deployment.wait_until(partial(_has_arrived, deployment, user, counts[user]), poll_seconds)
        arrivals.append(time.monotonic())

    _, departures = deployment.wait_published()
    deployment.wait_until(partial(_has_arrived, deployment, "", counts.total()))
    return [(arrived - left) * 1_000 for left, arrived in zip(departures[::step], arrivals, strict=True)]


def _has_arrived(deployment: Deployment, user: str, count: int) -> bool:
    return deployment.count_arrived(user) >= count


def measure_command(deployment: Deployment, *arguments: str) -> float:
    """Return a command's CPU seconds, including its startup and the workers' and Redis's time."""
    before = deployment.read_cpu()
    seconds = deployment.run(*arguments)
    return seconds + sum(after - before[name] for name, after in deployment.read_cpu().items() if name != "Kafka")
