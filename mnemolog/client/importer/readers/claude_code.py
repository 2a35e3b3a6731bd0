"""Claude Code's transcripts in `~/.claude/projects`: a line for each step, linked to the step before it.

The user types more than prompts: words while Claude works, arguments of commands, answers to questions, and reasons
for refusing a step. Each has its own form.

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
"""The result of a tool call that the user has refused. The group is the reason that they typed."""
_INTERNAL = ("isMeta", "isCompactSummary", "isApiErrorMessage")
_TITLES = ("customTitle", "aiTitle", "summary")
"""The fields that may have a session's title, best first."""
_QUEUE = "queue-operation"
_QUEUE_LENGTH = 20
"""How many of the latest queued prompts each step is compared with."""
_REQUEST_COPY = "api-request-blob"
"""A second copy of a message as the model received it, with system text and the hooks' additions."""


def find_chat(record: Fields) -> str | None:
    """Return "" for each line of a transcript, or else None.

    All lines share a key, as a title's line need not name its session.
    """
    is_step = "parentUuid" in record or ("type" in record and isinstance(record.get("message"), dict))
    return "" if is_step or record.get("type") in ("summary", "custom-title", "ai-title", _QUEUE) else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield what the user typed and read in each session, without what they have rewound."""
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
    """Yield the messages and asides of a session's steps, without the branches that the user has rewound."""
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
    """Return the indexes of the prompts that a later prompt at the same step has replaced.

    Parallel tools fork the tree, too, so only a second prompt ends a branch.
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
    """Yield the indexes of the steps that are neither replaced prompts nor their descendants."""
    rewound_ids: set[str] = set()
    is_rewound = False
    for index, step in enumerate(steps):
        if step.get("type") != _QUEUE:  # The queue is outside the tree, and shares the fate of the step before it.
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
    """Yield the role and text of each utterance that a step holds outside a plain message."""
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
    """Yield each question that Claude has asked with a tool, and its answer: `{"answers": {"Which port?": "80"}}`."""
    if "questions" not in tool_result:
        return
    for question, answer in as_dict(tool_result.get("answers")).items():
        remark = as_dict(as_dict(tool_result.get("annotations")).get(question)).get("notes")
        yield "assistant", question
        yield "user", extract_text([answer, remark])


def _find_interjections(steps: Sequence[Fields]) -> dict[int, str]:
    """Return, by step index, the texts that were typed while Claude worked and that appear in no later step."""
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
    """Return the indexes of the `waiting` prompts that a step with this text takes out of the queue."""
    if step.get("preventContinuation"):  # A hook has blocked a prompt: the one that it quotes, or else the latest.
        quoted = [index for index, prompt in waiting.items() if prompt in text]
        return quoted or [max(waiting)]

    if step.get("operation") == "popAll" or step.get("type") in ("user", "attachment", "system"):
        # The empty strings add a line break at both ends, so that only whole lines match.
        # The user has taken a prompt back to edit it, or it has become a step, perhaps joined with others.
        lines = "\n".join(["", text, *(aside.strip() for _, aside in _find_asides(step)), ""])
        return [index for index, prompt in waiting.items() if len(prompt) < len(lines) and f"\n{prompt}\n" in lines]
    return []
