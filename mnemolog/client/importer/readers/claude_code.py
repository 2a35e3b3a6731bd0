"""Read Claude Code's transcripts in `~/.claude/projects`. Each line is a step, linked to the previous step.

Besides prompts, users type messages while Claude is working, command arguments, answers to questions, and reasons for
refusing a step. Each has its own format.

For example:

    {"type": "user", "sessionId": "s", "uuid": "a", "parentUuid": null, "message": {"role": "user", "content": "Hi"}}
    {"type": "queue-operation", "sessionId": "s", "operation": "enqueue", "content": "Use tabs."}
    {"type": "attachment", "uuid": "b", "attachment": {"type": "queued_command", "prompt": "Use tabs."}}
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    build_transcript,
    extract_text,
    find_name,
    parse_message,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped
from mnemolog.domain.chat.coding_agents import extract_typed, strip_injected

_COMMAND = re.compile(
    r"(?:<command-message>[^<]*</command-message>\s*)?<command-name>([^<]*)</command-name>\s*"
    r"(?:<command-message>[^<]*</command-message>\s*)?<command-args>(.+)</command-args>",
    re.DOTALL,
)
"""A slash command with arguments: `<command-name>/review</command-name><command-args>the API</command-args>`."""
_BARE_COMMAND = re.compile(r"/[\w:-]+")  # a slash command without arguments, such as `/clear`
_REFUSAL = re.compile(r"The user doesn't want to [^\n]*the user said:\s*(.+)", re.DOTALL)
"""Matches the result of a tool call that the user refused, and captures their reason."""
_INTERNAL = ("isMeta", "isCompactSummary", "isApiErrorMessage")
_TITLES = ("customTitle", "aiTitle", "summary")
"""The fields that may contain a session's title, in order of preference."""
_QUEUE = "queue-operation"
_QUEUE_LENGTH = 20
"""How many recent queued prompts to compare with each step."""
_REQUEST_COPY = "api-request-blob"
"""A duplicate of a message as the model received it, including system text and hook output."""


def find_chat(record: Fields) -> str | None:
    """Return "" for a transcript line, or None for any other record.

    All lines share one key, because title lines may not identify their session.
    """
    is_step = "parentUuid" in record or ("type" in record and isinstance(record.get("message"), dict))
    return "" if is_step or record.get("type") in ("summary", "custom-title", "ai-title", _QUEUE) else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield the messages that the user typed or saw in each session, excluding rewound ones."""
    sessions: dict[str, list[Fields]] = {}
    for row in rows:
        if row.get("type") == _REQUEST_COPY:
            continue
        if ("message" in row or "uuid" in row or row.get("type") == _QUEUE) and not row.get("isSidechain"):
            sessions.setdefault(find_name(row, "sessionId"), []).append(row)

    title = next((find_name(row, field) for field in _TITLES for row in reversed(rows) if field in row), "")
    for name, steps in sessions.items():
        yield from build_transcript({"id": name, "title": title}, list(_parse_current(steps, source)), source)


def _parse_current(steps: Sequence[Fields], source: Source) -> Iterator[ExportedMessage | Skipped]:
    parsed = [_parse_step(step, source) for step in steps]
    interjections = _find_interjections(steps)

    for index in _list_current(steps, _find_replaced_prompts(steps, parsed)):
        step, message = steps[index], parsed[index]
        asides = [("user", interjections[index])] if index in interjections else list(_find_asides(step))
        for role, text in asides:
            yield _parse_speech({"role": role, "text": text}, step, source)
        if isinstance(message, ExportedMessage) or not asides:
            yield message


def _find_replaced_prompts(steps: Sequence[Fields], parsed: Sequence[ExportedMessage | Skipped]) -> set[int]:
    """Return the indexes of prompts that were replaced by a later prompt with the same parent.

    Parallel tool calls also fork the tree, so only a second prompt ends a branch.
    """
    replaced = set()
    latest_by_parent: dict[str, int] = {}
    for index, message in enumerate(parsed):
        if isinstance(message, ExportedMessage) and message.role == "user":
            parent = find_name(steps[index], "parentUuid")
            if parent in latest_by_parent:
                replaced.add(latest_by_parent[parent])
            latest_by_parent[parent] = index
    return replaced


def _list_current(steps: Sequence[Fields], replaced_prompts: set[int]) -> Iterator[int]:
    rewound_ids: set[str] = set()
    is_rewound = False
    for index, step in enumerate(steps):
        # Queue entries have no parent, so they count as rewound if the previous step was.
        if step.get("type") != _QUEUE:
            parent = find_name(step, "parentUuid")
            is_rewound = bool(parent) and (parent in rewound_ids or index in replaced_prompts)
        if is_rewound:
            rewound_ids.add(find_name(step, "uuid"))
        else:
            yield index


def _parse_step(step: Fields, source: Source) -> ExportedMessage | Skipped:
    message = as_dict(step.get("message"))
    if any(map(step.get, _INTERNAL)) or message.get("model") == "<synthetic>":
        return Skipped()
    return _parse_speech(message, step, source)


def _parse_speech(message: Fields, step: Fields, source: Source) -> ExportedMessage | Skipped:
    clean = extract_typed if message.get("role") == "user" else strip_injected
    return parse_message({**message, "timestamp": step.get("timestamp")}, source, clean)


def _find_asides(step: Fields) -> Iterator[tuple[str, str]]:
    attachment = as_dict(step.get("attachment"))
    if any(map(step.get, _INTERNAL)) or attachment.get("isMeta") or as_dict(step.get("message")).get("model"):
        return

    if attachment.get("type") == "queued_command" and attachment.get("commandMode") in (None, "prompt"):
        yield "user", extract_text(attachment.get("prompt"))

    content = as_dict(step.get("message")).get("content") or step.get("content")
    if command := _COMMAND.match(extract_text(content).lstrip()):
        yield "user", f"{command[1]} {command[2]}"
    for part in map(as_dict, as_list(content)):
        if part.get("is_error") and (refusal := _REFUSAL.match(extract_text(part.get("content")))):
            yield "user", refusal[1]

    yield from _list_answers(as_dict(step.get("toolUseResult")))


def _list_answers(tool_result: Fields) -> Iterator[tuple[str, str]]:
    """Yield each question that Claude asked with a tool, and its answer: `{"answers": {"Which port?": "80"}}`."""
    if "questions" not in tool_result:
        return
    for question, answer in as_dict(tool_result.get("answers")).items():
        remark = as_dict(as_dict(tool_result.get("annotations")).get(question)).get("notes")
        yield "assistant", question
        yield "user", extract_text([answer, remark])


def _find_interjections(steps: Sequence[Fields]) -> dict[int, str]:
    """Find messages that the user typed while Claude was working, and that no later step records."""
    queued: dict[int, str] = {}
    recent: deque[int] = deque(maxlen=_QUEUE_LENGTH)
    for index, step in enumerate(steps):
        text = extract_text(step.get("content") or as_dict(step.get("message")).get("content")).strip()
        if step.get("operation") == "enqueue" and extract_typed(text):
            queued[index] = text
            recent.append(index)
        elif recent:
            for place in _find_dequeued(step, text, {place: queued[place] for place in recent}):
                recent.remove(place)
                del queued[place]

    return {place: text for place, text in queued.items() if not _BARE_COMMAND.fullmatch(text)}


def _find_dequeued(step: Fields, text: str, waiting: Mapping[int, str]) -> list[int]:
    # A hook blocked a prompt. Pick the prompt quoted in the hook's message, or else the most recent one.
    if step.get("preventContinuation"):
        quoted = [index for index, prompt in waiting.items() if prompt in text]
        return quoted or [max(waiting)]

    if step.get("operation") == "popAll" or step.get("type") in ("user", "attachment", "system"):
        # A prompt leaves the queue when the user takes it back to edit it, or when it is sent, possibly along with
        # others. Surround the text with line breaks so that only whole lines match.
        lines = "\n".join(["", text, *(aside.strip() for _, aside in _find_asides(step)), ""])
        return [index for index, prompt in waiting.items() if len(prompt) < len(lines) and f"\n{prompt}\n" in lines]
    return []
