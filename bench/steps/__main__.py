"""Measure how much of real tool calls prompts retain: `python -m bench.steps gpt-4o-airline.json SESSIONS`.

Each trace is replayed through `begin_turn`, `finish` and `add_result`, and each turn is retried before each step.

The airline traces are in `historical_trajectories` of github.com/sierra-research/tau-bench. SESSIONS is a folder of
Claude Code transcripts, such as those in the branch entire/checkpoints/v1 of github.com/entireio/cli. The limits for
tool calls were tuned on both sources.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from statistics import mean
from typing import Any

from bench.steps.traces import Reply, Turn, read_airline, read_session
from bench.steps.values import has_value, list_spellings, list_values
from bench.tables import format_table
from mnemolog import Memory
from mnemolog.client import Conversation

_VARIANTS: dict[str, dict[str, Any]] = {"neither option": {}, "`window=8000`": {"window": 8_000}}
_COLUMNS = ("Traces", "Prompt", "Values", "List", "In a retry", "List", "Results whole", "Tokens", "Uncut list")
_TOKEN_CHARACTERS = 4


def _format_for_openai(reply: Reply) -> dict[str, Any]:
    calls = [
        {"id": call.id, "type": "function", "function": {"name": call.name, "arguments": call.arguments}}
        for call in reply.calls
    ]
    message = {"role": "assistant", "content": reply.words or None, "tool_calls": calls or None}
    return {"choices": [{"index": 0, "message": message, "finish_reason": "tool_calls" if calls else "stop"}]}


def _format_for_anthropic(reply: Reply) -> dict[str, Any]:
    blocks: list[dict[str, Any]] = [{"type": "text", "text": reply.words}] if reply.words.strip() else []
    blocks += [
        {"type": "tool_use", "id": call.id, "name": call.name, "input": json.loads(call.arguments)}
        for call in reply.calls
    ]
    reason = "tool_use" if reply.calls else "end_turn"
    return {"type": "message", "role": "assistant", "content": blocks, "stop_reason": reason}


def _read_text(value: Any) -> str:
    """Return the text of messages in any format, without roles or ids."""
    if isinstance(value, list):
        return "\n".join(filter(None, map(_read_text, value)))
    if not isinstance(value, dict):
        return value or ""

    fields = [value.get(name) for name in ("text", "content", "tool_calls", "function", "name", "arguments")]
    if "input" in value:
        fields.append(json.dumps(value["input"], ensure_ascii=False))
    return _read_text(fields)


class _Replay:
    """Replays traces with the given options, and collects samples for each figure."""

    def __init__(self, format_reply: Callable[[Reply], Any], options: dict[str, Any]) -> None:
        self._format_reply = format_reply
        self._options = options
        self._samples: dict[str, list[float]] = defaultdict(list)

    def run(self, memory: Memory, user: str, trace: Sequence[Turn]) -> None:
        """Replay a trace as a new user's conversation."""
        talk = memory.conversation("chat", user=user)
        plain_list = ""
        for number, turn in enumerate(trace):
            memory.wait_indexed(user=user)
            plain_list = self._run_turn(talk, turn, f"{user}/{number}", f"{plain_list}\n{turn.question}")

    def format_figures(self) -> list[str]:
        means = {name: mean(sample) for name, sample in self._samples.items() if sample}
        shares = [f"{means.get(name, 0):.2f}" for name in ("first", "first list", "retry", "retry list", "whole")]
        return [*shares, *(f"{means[name] / _TOKEN_CHARACTERS:,.0f}" for name in ("size", "list size"))]

    def _run_turn(self, talk: Conversation, traced: Turn, key: str, plain_list: str) -> str:
        turn = talk.begin_turn(traced.question, idempotency_key=key, **self._options)
        results: list[Any] = []

        for reply in traced.replies:
            used = {value for call in reply.calls for value in list_values(json.loads(call.arguments))}
            values = [value for value in used if has_value(plain_list, value)]
            prompt = _read_text(turn.messages)
            self._score("first", prompt, plain_list, values)
            self._samples["size"].append(len(prompt))
            self._samples["list size"].append(len(plain_list))

            if results:
                prompt = _read_text(talk.begin_turn(traced.question, idempotency_key=key, **self._options).messages)
                self._score("retry", prompt, plain_list, values)
                texts = [result for result in results if result and isinstance(result, str)]
                self._samples["whole"] += [any(form in prompt for form in list_spellings(text)) for text in texts]

            turn.finish(self._format_reply(reply))
            for call, offered in zip(reply.calls, turn.calls, strict=True):
                turn.add_result(offered, call.result)
                results.append(call.result)
            parts = [[getattr(call, name) for call in reply.calls] for name in ("name", "arguments", "result")]
            plain_list += "\n" + _read_text([reply.words, *parts])

        if traced.replies and traced.replies[-1].calls:  # The user interrupted the agent.
            turn.stop()
        return plain_list

    def _score(self, name: str, prompt: str, plain_list: str, values: Sequence[str]) -> None:
        """Score how many values a prompt contains, compared with the same amount of plain history."""
        self._samples[name] += [has_value(prompt, value) for value in values]
        self._samples[f"{name} list"] += [has_value(plain_list[-len(prompt) :], value) for value in values]


def main(arguments: Sequence[str] | None = None) -> None:
    """Print a row for each set of traces and each way to build a prompt."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("airline", type=Path, help="the file gpt-4o-airline.json of sierra-research/tau-bench")
    parser.add_argument("sessions", type=Path, help="a folder with transcripts of Claude Code, as *.jsonl")
    parser.add_argument("--traces", type=int, help="how many traces of each set to replay (default: all)")
    options = parser.parse_args(arguments)

    sets = (
        ("airline", read_airline(options.airline), _format_for_openai),
        ("coding", map(read_session, sorted(options.sessions.glob("*.jsonl"))), _format_for_anthropic),
    )
    rows = []
    for name, all_traces, format_reply in sets:
        traces = [*islice(all_traces, options.traces)]
        if not any(traces):
            parser.error(f"found no {name} trace with a tool call; check the paths")

        for variant, turn_options in _VARIANTS.items():
            replay = _Replay(format_reply, turn_options)
            with Memory(":memory:", model="hashing") as memory:
                for number, trace in enumerate(traces):
                    replay.run(memory, f"user-{number}", trace)
            rows.append([name, variant, *replay.format_figures()])
    sys.stdout.write(format_table(_COLUMNS, rows))


if __name__ == "__main__":
    main()
