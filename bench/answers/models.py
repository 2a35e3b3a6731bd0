"""Reader and judge models, accessed through an OpenAI-compatible endpoint or through files."""

from __future__ import annotations

import json
import re
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import httpx2

from bench.answers.journal import Journal, Record, read_records
from bench.answers.people import Question
from bench.answers.prompts import GRADING, READING, format_points

RETRY_DELAYS = (2, 10, 60)
_TIMEOUT_SECONDS = 600
_PAGE_CHARACTERS = 80_000
_IN_FILES = """
## Files

The files `page-*.txt` in this folder have separate tasks, each under a line `=== id ===`. Treat each task as if you \
had seen no other. Read one page at a time, and then append a line of JSON for each task to `replies.jsonl` here:

{form}

Write the replies yourself, not with a program, and miss none. Skip the tasks that `replies.jsonl` already has. Open \
no file outside this folder, and look nothing up.
"""
_ANSWER_FORM = '    {"id": "…", "answer": "…"}'
_CALL_FORM = """
A task that says "You may call the tool" may instead get one or more calls. The task then returns on a later page, \
with their results and a new id.

    {{"id": "…", "calls": [{{"query": "…"}}, {{"query": "…", "whole": true}}]}}

The tool is:

    {tool}"""
_GRADE_FORM = """\
    {"id": "…", "points": [1, 0.5, 0]}

A task may have several answers. Grade each alone, in a line with the answer's own id and a number for each point.\
"""


class Reply(NamedTuple):
    """A reader's answer, or the JSON arguments of its tool calls."""

    answer: str = ""
    calls: Sequence[str] = ()


class Step(NamedTuple):
    """A tool call and its result."""

    arguments: str
    result: str


class Reading(NamedTuple):
    """A request to a reader model. `rounds` holds the tool calls and results from its earlier replies."""

    id: str
    group: str
    request: str
    tools: Sequence[Record]
    rounds: Sequence[Sequence[Step]]
    may_call: bool


class Model(Protocol):
    """A model that answers questions and grades answers. Missing or malformed results are requested again."""

    def read(self, reading: Reading) -> Reply | None:
        """Return the next reply to a question."""
        ...

    def grade(self, group: str, question: Question, answers: Mapping[str, str]) -> dict[str, Any]:
        """Return each answer's points, keyed by id."""
        ...


class EndpointError(Exception):
    """The endpoint did not respond. Progress so far is saved."""


class Endpoint:
    """A model with an OpenAI Chat Completions API."""

    def __init__(self, url: str, reader: str, judge: str, key: str) -> None:
        self._url = f"{url.rstrip('/')}/chat/completions"
        self._reader = reader
        self._judge = judge
        self._headers = {"Authorization": f"Bearer {key}"} if key else {}

    def read(self, reading: Reading) -> Reply | None:
        """Return the next reply to a question. Raises EndpointError."""
        messages: list[Record] = [{"role": "system", "content": READING}, {"role": "user", "content": reading.request}]
        for number, steps in enumerate(reading.rounds):
            name = reading.tools[0]["function"]["name"]
            by_id = {f"call_{number}_{place}": step for place, step in enumerate(steps)}
            calls = [
                {"id": key, "type": "function", "function": {"name": name, "arguments": step.arguments}}
                for key, step in by_id.items()
            ]
            messages.append({"role": "assistant", "content": None, "tool_calls": calls})
            messages += [{"role": "tool", "tool_call_id": key, "content": step.result} for key, step in by_id.items()]

        tools = {"tools": reading.tools, "tool_choice": "auto" if reading.may_call else "none"} if reading.tools else {}
        message = self._complete({"model": self._reader, "messages": messages, **tools})
        arguments = [call["function"]["arguments"] for call in message.get("tool_calls") or ()]
        return Reply(message.get("content") or "", arguments if reading.may_call else ())

    def grade(self, group: str, question: Question, answers: Mapping[str, str]) -> dict[str, Any]:  # noqa: ARG002 -- one judge has all groups
        """Grade each answer separately, and return its points by id. Raises EndpointError."""
        form = f"End with a JSON list of {len(question.points)} numbers, one for each point."
        grades: dict[str, Any] = {}
        for identifier, answer in answers.items():
            task = f"{format_points(question)}\nANSWER: {answer}\n\n{form}"
            messages = [{"role": "system", "content": GRADING}, {"role": "user", "content": task}]
            text = self._complete({"model": self._judge, "messages": messages}).get("content") or ""
            grades[identifier] = text  # A reply without a list is reported as an invalid grade.
            with suppress(IndexError, ValueError):
                grades[identifier] = json.loads(re.findall(r"\[[\d\s.,]+\]", text)[-1])
        return grades

    def _complete(self, body: Record) -> Record:
        for delay in (0, *RETRY_DELAYS):
            time.sleep(delay)
            try:
                response = httpx2.post(self._url, json=body, headers=self._headers, timeout=_TIMEOUT_SECONDS)
            except httpx2.TransportError as error:
                problem = repr(error)
                continue

            problem = f"status {response.status_code}, {response.text[:300]}"
            with suppress(ValueError, LookupError, TypeError):
                return dict(response.json()["choices"][0]["message"])
            if not response.is_server_error and response.status_code != httpx2.codes.TOO_MANY_REQUESTS:
                break
        message = f"{self._url} has failed: {problem}"
        raise EndpointError(message)


class Files:
    """Exchanges tasks and replies with models through files, using one folder per reader or judge.

    Pages are append-only, so one reader can continue while another's replies are collected.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._replies: dict[str, dict[str, Record]] = {}
        self._instructions: dict[str, str] = {}
        self._waiting: dict[str, dict[str, str]] = defaultdict(dict)

    def read(self, reading: Reading) -> Reply | None:
        """Return the next reply to a question, if the reader has written it."""
        identifier = f"{reading.id}/{len(reading.rounds) + 1}"
        match self._read_replies(reading.group).get(identifier):
            case {"calls": [_, *_] as calls} if reading.may_call:
                return Reply(calls=[*map(json.dumps, calls)])
            case {"answer": str(answer)}:
                return Reply(answer)
            case _:
                pass

        steps = [f"YOU CALLED: {step.arguments}\n{step.result}" for steps in reading.rounds for step in steps]
        offer = ["You may call the tool."] if reading.may_call else []
        self._waiting[reading.group][identifier] = "\n\n".join([reading.request, *steps, *offer])
        call_form = [_CALL_FORM.format(tool=json.dumps(tool["function"], ensure_ascii=False)) for tool in reading.tools]
        self._instructions[reading.group] = READING + _IN_FILES.format(form="\n".join([_ANSWER_FORM, *call_form]))
        return None

    def grade(self, group: str, question: Question, answers: Mapping[str, str]) -> dict[str, Any]:
        """Return the points of the graded answers, keyed by id."""
        replies = self._read_replies(group)
        if open_ids := sorted(answers.keys() - replies.keys()):  # The ids are hashes, so this mixes the runs.
            lines = [f"ANSWER {identifier}: {answers[identifier]}" for identifier in open_ids]
            self._waiting[group][" ".join(open_ids)] = "\n".join([format_points(question), *lines])
            self._instructions[group] = GRADING + _IN_FILES.format(form=_GRADE_FORM)
        return {identifier: replies[identifier].get("points") for identifier in answers if identifier in replies}

    def write_pages(self) -> dict[Path, list[str]]:
        """Write new tasks to pages, and return each folder's open task ids."""
        for group, tasks in self._waiting.items():
            folder = self._folder / group
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "INSTRUCTIONS.md").write_text(self._instructions[group], "utf-8")
            written = Journal(folder / ".written.jsonl")
            new_ids = [identifier for identifier in tasks if identifier not in written.records]

            pages = _fill_pages([f"=== {identifier} ===\n{tasks[identifier]}\n\n" for identifier in new_ids])
            for number, page in enumerate(pages, len([*folder.glob("page-*.txt")]) + 1):
                (folder / f"page-{number:02}.txt").write_text(page, "utf-8")
            for identifier in new_ids:
                written.add(identifier)
        return {self._folder / group: [*tasks] for group, tasks in self._waiting.items()}

    def _read_replies(self, group: str) -> dict[str, Record]:
        if group not in self._replies:
            self._replies[group] = read_records(self._folder / group / "replies.jsonl")
        return self._replies[group]


def _fill_pages(tasks: Sequence[str]) -> list[str]:
    pages: list[str] = []
    for task in tasks:
        if not pages or len(pages[-1]) + len(task) > _PAGE_CHARACTERS:
            pages.append("")
        pages[-1] += task
    return pages
