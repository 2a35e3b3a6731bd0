"""Read public data sets from bare clones in one folder. Each belongs to its authors, under their licence.

- `cli`: github.com/entireio/cli, whose developers publish their coding agents' transcripts.
- `PrefEval`: github.com/amazon-science/PrefEval.
- `BEAM`: github.com/mohammadtavakoli78/BEAM.
- `LoCoMo`: github.com/snap-research/LoCoMo.
- `LifeBench`: github.com/1754955896/LifeBench.
- `xquad`: github.com/google-deepmind/xquad.
- `BSD`: github.com/tsuruoka-lab/BSD, the Business Scene Dialogue corpus.
- `JGLUE`: github.com/yahoojapan/JGLUE, for its JSQuAD.
- `SGD`: github.com/google-research-datasets/dstc8-schema-guided-dialogue.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

Turn = tuple[str, str]
_TRANSCRIPT_BRANCH = "entire/checkpoints/v1"
_SESSION = re.compile(rb'"sessionId":"([^"]+)"')
_DEVELOPER = re.compile(rb'"cwd":"/[^/"]+/([^/"]+)')


class Event(NamedTuple):
    """A transcript's prompt or answer, or a tool's arguments (role "call") or result (role "tool")."""

    time: str
    id: str
    role: str
    text: str


def run_git(repository: Path, *arguments: str) -> bytes:
    """Return the output of a git command."""
    return subprocess.check_output(["git", f"--git-dir={repository}", *arguments])  # noqa: S603, S607 -- the user's git


def load_json(repository: Path, path: str) -> Any:
    """Load a JSON file from the latest commit."""
    return json.loads(run_git(repository, "show", f"HEAD:{path}"))


def strip_marker(text: str) -> str:
    """Return a message without the index that BEAM appends."""
    return text.split("->->", maxsplit=1)[0]


def list_turns(messages: Iterable[Mapping[str, str]]) -> list[Turn]:
    """Return the (question, answer) pairs in a list of messages."""
    texts = [(message["role"], strip_marker(message["content"]).strip()) for message in messages]
    return [
        (question, answer)
        for (asker, question), (answerer, answer) in pairwise(texts)
        if (asker, answerer) == ("user", "assistant") and question and answer
    ]


def read_transcripts(repository: Path, rank: int) -> list[list[Event]]:
    """Return the conversations of the most (0) or second most (1) active developer, oldest first."""
    conversations = []
    event_ids: set[str] = set()
    blobs = list_transcripts(repository, rank)
    for events in sorted(_list_events(run_git(repository, "cat-file", "blob", blob)) for blob in blobs):
        # Resumed conversations repeat events.
        conversations.append([event for event in events if event.id not in event_ids])
        event_ids |= {event.id for event in events}
    return [events for events in conversations if events]


def read_steps(repository: Path, blob: str) -> list[Event]:
    """Return the prompts, answers, tool calls and results of one transcript."""
    transcript = run_git(repository, "cat-file", "blob", blob)
    events = _list_events(transcript)
    for record in _read_records(transcript, with_results=True):
        content = record["message"].get("content")
        for part in content if isinstance(content, list) else ():
            if part.get("type") == "tool_use":
                events.append(Event(record["timestamp"], part["id"], "call", json.dumps(part["input"])))
            elif (
                part.get("type") == "tool_result" and isinstance(result := part.get("content"), str) and result.strip()
            ):
                events.append(Event(record["timestamp"], part["tool_use_id"], "tool", result))
    return sorted(events)


@cache
def list_transcripts(repository: Path, rank: int) -> list[str]:
    """Return the transcript blobs of the most (0) or second most (1) active developer."""
    entries = map(str.split, run_git(repository, "ls-tree", "-r", "-l", _TRANSCRIPT_BRANCH).decode().splitlines())
    sizes = {entry[2]: int(entry[3]) for entry in entries if entry[-1].endswith("full.jsonl") and entry[3].isdigit()}
    by_developer: dict[bytes, list[str]] = defaultdict(list)
    sessions = set()
    for blob in sorted(sizes, key=lambda blob: (-sizes[blob], blob)):  # A session's longest copy is its latest.
        transcript = run_git(repository, "cat-file", "blob", blob)
        session = _SESSION.search(transcript[-20_000:]) or _SESSION.search(transcript)
        if session and session[1] not in sessions and (developer := _DEVELOPER.search(transcript)):
            sessions.add(session[1])
            by_developer[developer[1]].append(blob)
    return sorted(by_developer.values(), key=len, reverse=True)[rank]


def _list_events(transcript: bytes) -> list[Event]:
    events: list[Event] = []
    for record in _read_records(transcript):
        text = record["message"].get("content")
        if isinstance(text, list):
            text = "\n".join(part.get("text", "") for part in text if part.get("type") == "text")
        if text and text.strip() and not text.startswith(("<", "[Request interrupted")):
            if events and events[-1].role == record["type"] == "assistant":
                events.pop()  # Only the last text of a turn is its answer.
            events.append(Event(record["timestamp"], record.get("uuid", ""), record["type"], text))
    return events


def _read_records(transcript: bytes, *, with_results: bool = False) -> Iterator[Any]:
    for line in transcript.split(b"\n"):
        if b'"type":"progress"' in line[:400] or (b'"tool_result"' in line[:900] and not with_results):
            continue
        try:
            record = json.loads(line)
        except ValueError:
            continue
        is_aside = any(map(record.get, ("isSidechain", "isMeta", "isCompactSummary")))
        if record.get("type") in {"user", "assistant"} and not is_aside:
            yield record
