"""Turn agent traces into any number of events, and work out what each query must find with a plain filter."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]
USERS = 500
RESULT = "tool.result"
_TYPES = {"user": "user.message", "assistant": "llm.reply", "tool": RESULT}
_SLOW_MS, _SLOWEST_MS = 29_970, 30_000
_RARE_SHARE = 0.005
_WORD = re.compile(r"[a-z0-9]{6,}")
_VOCABULARY = ("order", "parcel", "invoice", "refund", "ticket", "booking", "flight", "seat", "luggage", "payment")


class Run(NamedTuple):
    """One run of an agent, which is stored as a session."""

    user: str
    session: str
    events: list[Json]


class Scan(NamedTuple):
    """A condition, as `where` and as a function of an event's body."""

    where: Json
    holds: Callable[[Json], bool]


def read_traces(paths: Sequence[Path]) -> list[list[Json]]:
    """Return the messages of each run in files of tau-bench or SWE-agent. Without files, similar runs are generated."""
    if not paths:
        rng = random.Random(1)
        return [list(_generate_messages(rng)) for _ in range(200)]
    traces = []
    for path in paths:
        content = json.loads(path.read_bytes())
        traces += [run["traj"] for run in content] if isinstance(content, list) else [content["history"]]
    return [[message for message in trace if message["role"] in _TYPES] for trace in traces]


def _generate_messages(rng: random.Random) -> Iterator[Json]:
    for _ in range(rng.randrange(3, 10)):
        code = f"B{rng.randrange(300):05X}"
        call = {"function": {"name": "look_up", "arguments": json.dumps({"id": code})}, "id": f"call_{code}"}
        flights = [{"number": f"HAT{n}", "price": rng.randrange(900)} for n in range(rng.choice([2, 8, 60]))]
        yield {"role": "user", "content": " ".join(rng.choices(_VOCABULARY, k=18))}
        yield {"role": "assistant", "content": None, "tool_calls": [call]}
        yield {"role": "tool", "tool_call_id": call["id"], "content": json.dumps({"id": code, "flights": flights})}
        yield {"role": "assistant", "content": " ".join(rng.choices(_VOCABULARY, k=60))}


def make_runs(traces: Sequence[Sequence[Json]], count: int) -> Iterator[Run]:
    """Repeat the traces with new ids, latencies and token counts, until there are `count` events."""
    rng = random.Random(1)
    number = 0
    while count:
        trace_id, events = f"{rng.getrandbits(128):032x}", []
        for message in traces[number % len(traces)][:count]:
            ids = {"trace_id": trace_id, "span_id": f"{rng.getrandbits(64):016x}"}
            usage = {"input_tokens": rng.randrange(9_000), "output_tokens": rng.randrange(400)}
            body = {**ids, "latency_ms": rng.randrange(_SLOWEST_MS), "usage": usage, "message": message}
            events.append({"type": "tool.call" if message.get("tool_calls") else _TYPES[message["role"]], "body": body})
        yield Run(f"user-{number % USERS}", f"run-{number}", events)
        number, count = number + 1, count - len(events)


def choose_rare_word(traces: Sequence[Sequence[Json]]) -> str:
    """Return a word that about one message in 200 contains."""
    texts = [" ".join(_list_strings(message)).casefold() for trace in traces for message in trace]
    counts = Counter[str](word for text in texts for word in set(_WORD.findall(text)))
    return min(counts, key=lambda word: (abs(counts[word] - _RARE_SHARE * len(texts)), word))


def list_scans(trace_id: str, word: str) -> dict[str, Scan]:
    """Return the measured conditions by name. The last one is the only one that a prefilter cannot speed up."""
    return {
        "where, trace id": Scan({"body.trace_id": trace_id}, lambda body: body["trace_id"] == trace_id),
        "where, $icontains": Scan(
            {"body.message": {"$icontains": word.upper()}},
            lambda body: any(word in text.casefold() for text in _list_strings(body["message"])),
        ),
        "where, number": Scan({"body.latency_ms": {"$gt": _SLOW_MS}}, lambda body: body["latency_ms"] > _SLOW_MS),
        "where, $nin": Scan(
            {"body.message.role": {"$nin": list(_TYPES)}}, lambda body: body["message"]["role"] not in _TYPES
        ),
    }


def _list_strings(value: object) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _list_strings(inner)
    elif isinstance(value, str):
        yield value
