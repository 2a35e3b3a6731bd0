"""Read public agent traces: tau-bench's airline tasks and Claude Code sessions."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

_MOST_STEPS = 60
_NOT_TYPED = ("<local-command", "<bash-", "<command-name>", "<task-notification", "[Request interrupted")
"""Claude Code generates user messages with these prefixes."""


@dataclass
class Call:
    """A tool call. `arguments` is JSON text, and `result` is None if the trace has none."""

    id: str
    name: str
    arguments: str
    result: Any = None


@dataclass
class Reply:
    """A model reply."""

    words: str = ""
    calls: list[Call] = field(default_factory=list)


class Turn(NamedTuple):
    """A question, followed by its steps and any final answer."""

    question: str
    replies: list[Reply]


def read_airline(path: Path) -> Iterator[list[Turn]]:
    """Yield the first two trials of the even-numbered tasks, without the airline's policy."""
    for run in json.loads(path.read_bytes()):
        if run["trial"] > 1 or run["task_id"] % 2:
            continue

        turns: list[Turn] = []
        for message in run["traj"]:
            if message["role"] == "user":
                turns.append(Turn(message["content"], []))
            elif message["role"] == "assistant":
                calls = [Call(call["id"], **call["function"]) for call in message.get("tool_calls") or ()]
                turns[-1].replies.append(Reply(message["content"] or "", calls))
            elif message["role"] == "tool":
                next(call for call in calls if call.id == message["tool_call_id"]).result = message["content"]
        yield _keep_replayable(turns)


def read_session(path: Path) -> list[Turn]:
    """Parse a Claude Code transcript, omitting thinking blocks."""
    turns: list[Turn] = []
    calls: dict[str, Call] = {}
    reply_id = None

    for role, message_id, parts in _read_events(path):
        words = "\n".join(part["text"] for part in parts if part["type"] == "text")
        results = [part for part in parts if part["type"] == "tool_result"]
        for part in results:
            if part["tool_use_id"] in calls:
                calls[part["tool_use_id"]].result = _read_result(part)

        if role == "user" and not results and words.strip() and not words.startswith(_NOT_TYPED):
            turns.append(Turn(words, []))
        elif role == "assistant" and turns:
            replies = turns[-1].replies
            if message_id != reply_id or not replies:  # Each block of a reply is an event.
                replies.append(Reply())
            reply_id = message_id

            replies[-1].words += words
            for part in parts:
                if part["type"] == "tool_use":
                    calls[part["id"]] = Call(part["id"], part["name"], json.dumps(part["input"], ensure_ascii=False))
                    replies[-1].calls.append(calls[part["id"]])
    return _keep_replayable(turns)


def _read_events(path: Path) -> Iterator[tuple[str, str | None, list[dict[str, Any]]]]:
    """Yield the role, message id and parts of each main thread event, up to the first compaction."""
    seen_ids = set()
    for line in path.read_bytes().splitlines():
        try:
            event = json.loads(line)
        except ValueError:
            continue
        if event.get("isCompactSummary"):
            return

        is_spoken = event.get("type") in ("user", "assistant") and not (event.get("isSidechain") or event.get("isMeta"))
        if is_spoken and event.get("uuid") not in seen_ids:
            seen_ids.add(event.get("uuid"))
            content = event["message"].get("content") or ""
            parts = [{"type": "text", "text": content}] if isinstance(content, str) else content
            yield event["type"], event["message"].get("id"), parts


def _read_result(part: dict[str, Any]) -> Any:
    result = part.get("content", "")
    if isinstance(result, list) and all(inner["type"] == "text" for inner in result):
        return "\n".join(inner["text"] for inner in result)
    return result


def _keep_replayable(turns: list[Turn]) -> list[Turn]:
    """Return the turns up to the last step that is replayed. Only a turn's last reply is its answer."""
    kept: list[Turn] = []
    room = _MOST_STEPS
    for question, all_replies in turns:
        replies = [Reply(one.words, [call for call in one.calls if call.result is not None]) for one in all_replies]
        steps = [reply for reply in replies if reply.calls][:room]
        answers = [reply for reply in replies[-1:] if not reply.calls and reply.words.strip()]
        kept.append(Turn(question, steps + answers))
        room -= len(steps)
        if not room:
            break

    while kept and not any(reply.calls for reply in kept[-1].replies):
        kept.pop()
    return kept
