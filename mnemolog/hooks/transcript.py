"""Detect accepted prompts, rewinds and forks from a coding agent's transcript, since its events don't report them.

Claude Code writes a tree of steps, linked by `uuid` and `parentUuid`. Codex writes numbered rows, and can start a new
file that continues part of an old one. Transcripts can be many megabytes, so we only read the lines around a prompt,
and search them as bytes before parsing. Missing files and invalid lines are treated as empty.

A prompt's line, reduced to the main fields:

- Claude Code: `{"type": "user", "uuid": "b", "parentUuid": "a", "promptId": "p", "message": {"content": "Hi"}}`
- Codex: `{"ordinal": 7, "payload": {"turn_id": "t", "item": {"type": "UserMessage"}}}`
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from mnemolog.domain.chat.coding_agents import extract_typed

Row = dict[str, Any]
StepId = str | int
_BLOCK_BYTES = 1 << 16
_ROLLBACK = "thread_rolled_back"


class PromptStep(NamedTuple):
    """A prompt in the agent's history. `position` is where its line begins."""

    id: StepId | None
    position: int
    row: Row
    has_reached_model: bool


class Origin(NamedTuple):
    """Where a fork branched off. Claude Code identifies the point by `last_step`, and Codex by `end`."""

    session: str | None
    last_step: str | None = None
    end: int | None = None


class Transcript:
    """An event's transcript file, which may not exist yet."""

    def __init__(self, path: str) -> None:
        self.path = path

    def measure(self) -> int:
        """Return the file's size in bytes, or 0 if it is unavailable."""
        with suppress(OSError, ValueError):
            return Path(self.path).stat().st_size
        return 0

    def find_prompt(self, start: int, turn: str | None) -> PromptStep | None:
        """Return a turn's first prompt after `start`. Blocked prompts do not appear in the transcript.

        A Codex prompt always counts as having reached the model. A Claude Code prompt only counts if a reply follows.
        """
        step = None
        for position, line in self._read_forward(start):
            if step is not None and b'"assistant"' in line and _is_from_model(_parse(line)):
                return step._replace(has_reached_model=True)
            if step is None and (b'"user' in line or b'"UserMessage"' in line or b'"queued_command"' in line):
                row = _parse(line)
                if _is_codex_prompt(row, turn):
                    return PromptStep(row.get("ordinal"), position, row, has_reached_model=True)
                if _is_claude_prompt(row, turn):
                    step = PromptStep(row.get("uuid"), position, row, has_reached_model=False)
        return step

    def list_bypassed(self, prompt: PromptStep, earlier_steps: Sequence[StepId | None]) -> list[str]:
        """Return the `earlier_steps` that Claude Code rewound before this prompt.

        This follows `parentUuid` while reading the file backwards. An earlier step that lies between a row and its
        parent is on an abandoned branch.
        """
        remaining = [step for step in earlier_steps if isinstance(step, str)]
        bypassed: list[str] = []
        ancestor = prompt.row
        lines = self._read_backward(prompt.position)

        while remaining and "parentUuid" in ancestor and ancestor.get("subtype") != "compact_boundary":
            if not isinstance(parent := ancestor["parentUuid"], str):
                # The root was reached without meeting any earlier step, so all of them were rewound.
                return remaining + bypassed

            for line in lines:
                if parent.encode() in line and (ancestor := _parse(line)).get("uuid") == parent:
                    break
                if remaining and remaining[-1].encode() in line and _parse(line).get("uuid") == remaining[-1]:
                    bypassed.insert(0, remaining.pop())
            else:
                return []  # The chain is broken.

            # Stop at an answer or a known prompt, where the branch joins the retained history.
            if ancestor.get("type") == "assistant" or parent in remaining:
                break
        return bypassed

    def find_base_end(self) -> int | None:
        """If this Codex file continues an older one, return the ordinal where the inherited history ends."""
        end = _get_fields(self._read_header(), "history_base").get("end_ordinal_exclusive")
        return end if isinstance(end, int) else None

    def count_rolled_back(self, start: int) -> int:
        """Count the turns that an older Codex version rolled back after `start`."""
        lines = (line for _, line in self._read_forward(start) if _ROLLBACK.encode() in line)
        events = (_get_fields(_parse(line), "payload") for line in lines)
        counts = (event.get("num_turns") for event in events if event.get("type") == _ROLLBACK)
        return sum(count for count in counts if isinstance(count, int))

    def find_origin(self, end: int) -> Origin | None:
        """Find where the history before `end` was forked from. Return None if that isn't known yet."""
        if header := self._read_header():
            return Origin(header.get("forked_from_id"), end=header.get("forked_from_ordinal_exclusive"))
        for line in self._read_backward(end):
            if b'"user"' in line and _is_claude_prompt(row := _parse(line), None):
                return Origin(_get_fields(row, "forkedFrom").get("sessionId") or row.get("sessionId"), row.get("uuid"))
        return None

    def _read_header(self) -> Row:
        row = next((_parse(line) for _, line in self._read_forward(0)), {})
        return _get_fields(row, "payload") if row.get("type") == "session_meta" else {}

    def _read_forward(self, start: int) -> Iterator[tuple[int, bytes]]:
        with suppress(OSError, ValueError):
            if self.measure() > start:  # Pipes and devices have no size, so we never block on one.
                with Path(self.path).open("rb") as file:
                    position = file.seek(start)
                    for line in file:
                        yield position, line
                        position += len(line)

    def _read_backward(self, end: int) -> Iterator[bytes]:
        if not end:
            return
        with suppress(OSError, ValueError), Path(self.path).open("rb") as file:
            partial_line = b""
            while end > 0:
                # Double the read size within a long line, to avoid quadratic copying.
                size = min(max(_BLOCK_BYTES, len(partial_line)), end)
                end = file.seek(end - size, os.SEEK_SET)
                partial_line, *lines = (file.read(size) + partial_line).split(b"\n")
                yield from reversed(lines)
            yield partial_line


def _parse(line: bytes) -> Row:
    with suppress(ValueError, RecursionError):
        if isinstance(row := json.loads(line), dict):
            return row
    return {}


def _get_fields(row: Row, name: str) -> Row:
    return fields if isinstance(fields := row.get(name), dict) else {}


def _is_codex_prompt(row: Row, turn: str | None) -> bool:
    event = _get_fields(row, "payload")
    is_prompt = event.get("type") == "user_message" or _get_fields(event, "item").get("type") == "UserMessage"
    return is_prompt and (turn is None or event.get("turn_id", turn) == turn)


def _is_claude_prompt(row: Row, turn: str | None) -> bool:
    if any(map(row.get, ("isMeta", "isSidechain", "isCompactSummary"))):
        return False

    attachment = _get_fields(row, "attachment")
    if attachment.get("type") == "queued_command":  # The user typed this while Claude was working.
        return attachment.get("commandMode") in (None, "prompt")

    content = _get_fields(row, "message").get("content")
    parts = content if isinstance(content, list) else [{"text": content}]
    text = "\n".join(part["text"] for part in parts if isinstance(part, dict) and isinstance(part.get("text"), str))
    if row.get("type") != "user" or not (extract_typed(text) or text.startswith("<command-message>")):
        return False
    # Prefer `turnPromptId`, because a fork copies its parent's prompts under a new `promptId`.
    return turn is None or row.get("turnPromptId", row.get("promptId", turn)) == turn


def _is_from_model(row: Row) -> bool:
    return row.get("type") == "assistant" and _get_fields(row, "message").get("model") != "<synthetic>"
