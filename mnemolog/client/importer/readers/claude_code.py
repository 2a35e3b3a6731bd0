"""Claude Code's transcripts in `~/.claude/projects`: a line for each step, linked to the step before it.

The person types more than prompts: words while Claude works, arguments of commands, answers to questions, and reasons
for refusing a step. Each has its own form.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Sequence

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
from mnemolog.domain.coding_agents import extract_typed, strip_injected

_COMMAND = re.compile(
    r"(?:<command-message>[^<]*</command-message>\s*)?<command-name>([^<]*)</command-name>\s*"
    r"(?:<command-message>[^<]*</command-message>\s*)?<command-args>(.+)</command-args>",
    re.DOTALL,
)
_BARE_COMMAND = re.compile(r"/[\w:-]+")
_REFUSAL = re.compile(r"The user doesn't want to [^\n]*the user said:\s*(.+)", re.DOTALL)
_INTERNAL = ("isMeta", "isCompactSummary", "isApiErrorMessage")
_TITLES = ("customTitle", "aiTitle", "summary")
_QUEUE = "queue-operation"
_QUEUE_LENGTH = 20
_REQUEST_COPY = "api-request-blob"
"""A second copy of a message as the model received it, with system text and the hooks' additions."""


def find_chat(record: Fields) -> str | None:
    """Return "" for each line of a transcript, or else None.

    All lines share a key, as a title's line need not name its session.
    """
    is_step = "parentUuid" in record or ("type" in record and isinstance(record.get("message"), dict))
    return "" if is_step or record.get("type") in ("summary", "custom-title", "ai-title", _QUEUE) else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield what the person typed and read in each session, without what they have rewound."""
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
    """Yield the messages and asides of a session's steps, without the branches that the person has rewound."""
    parsed = [_parse_step(step, source) for step in steps]
    # Parallel tools fork the tree, too. Only a second prompt at the same step ends a branch.
    prompts = [
        index for index, message in enumerate(parsed) if isinstance(message, ExportedMessage) and message.role == "user"
    ]
    last_prompts = {find_name(steps[index], "parentUuid"): index for index in prompts}
    replaced_prompts = set(prompts).difference(last_prompts.values())

    interjections = _find_interjections(steps)
    rewound_ids: set[str] = set()
    is_rewound = False
    for step_index, (step, message) in enumerate(zip(steps, parsed, strict=True)):
        if step.get("type") != _QUEUE:  # The queue is outside the tree, and shares the fate of the step before it.
            parent = find_name(step, "parentUuid")
            is_rewound = bool(parent) and (parent in rewound_ids or step_index in replaced_prompts)
        if is_rewound:
            rewound_ids.add(find_name(step, "uuid"))
            continue

        asides = [("user", interjections[step_index])] if step_index in interjections else list(_find_asides(step))
        for role, text in asides:
            yield _parse_speech({"role": role, "text": text}, step, source)
        if isinstance(message, ExportedMessage) or not asides:
            yield message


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

    tool_result = as_dict(step.get("toolUseResult"))
    for question, answer in as_dict(tool_result.get("answers") if "questions" in tool_result else None).items():
        notes = as_dict(as_dict(tool_result.get("annotations")).get(question)).get("notes")
        yield "assistant", question
        yield "user", extract_text([answer, notes])


def _find_interjections(steps: Sequence[Fields]) -> dict[int, str]:
    """Return, by step index, the texts that were typed while Claude worked and that appear in no later step."""
    queued: dict[int, str] = {}
    recent: deque[int] = deque(maxlen=_QUEUE_LENGTH)
    for index, step in enumerate(steps):
        text = extract_text(step.get("content") or as_dict(step.get("message")).get("content")).strip()
        if step.get("operation") == "enqueue" and extract_typed(text):
            queued[index] = text
            recent.append(index)
        elif step.get("preventContinuation") and recent:  # A hook has blocked the prompt, and its notice may quote it.
            blocked = [place for place in recent if queued[place] in text] or [recent[-1]]
            for place in blocked:
                recent.remove(place)
                del queued[place]
        elif recent and (step.get("operation") == "popAll" or step.get("type") in ("user", "attachment", "system")):
            # The person has taken a text back to edit it, or it has become a step, perhaps joined with others.
            lines = "\n".join(["", text, *(aside.strip() for _, aside in _find_asides(step)), ""])
            candidates = [place for place in recent if len(queued[place]) < len(lines)]
            for place in [place for place in candidates if f"\n{queued[place]}\n" in lines]:
                recent.remove(place)
                del queued[place]

    return {place: text for place, text in queued.items() if not _BARE_COMMAND.fullmatch(text)}
