"""The systems being compared: no memory, LanceDB chunks, and mnemolog's context with or without its tool."""

from __future__ import annotations

import tempfile
import textwrap
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from itertools import groupby
from pathlib import Path

from bench.answers.journal import Journal
from bench.answers.models import Step
from bench.answers.people import Person, Question
from bench.recall.peers import fill_lancedb
from mnemolog import Memory
from mnemolog.client import NotFound, Turn
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.recall.packing.token_count import estimate_tokens
from mnemolog.settings.settings import Settings

SYSTEMS = ("none", "lancedb", "mnemolog", "tool")
_CHUNK_CHARACTERS = 700
_CHUNK_TOKENS = 100
"""Few chunks are smaller than this, so we use it to decide how many to request."""
_ASKING = "asking"
"""The conversation used for questions. It is erased after each one, so that later questions cannot recall it."""


class Systems:
    """Recalls context for a benchmark's people, storing each history on first use."""

    def __init__(self, folder: Path, budget: int, stack: ExitStack) -> None:
        self._folder = folder
        self._budget = budget
        self._stack = stack
        self._filled = Journal(folder / "filled.jsonl")
        self._prepared: set[str] = set()
        self._peers: dict[str, Callable[[str], Sequence[str]]] = {}

    def recall(self, system: str, person: Person, question: Question) -> str:
        """Return the context that a system gives for a question."""
        if system == "none":
            return ""
        if system == "lancedb":
            return self._recall_chunks(person, question)
        self._prepare(person)
        return self._memory.context(question.text, user=person.user, budget=self._budget, now=person.now).text

    @contextmanager
    def ask(self, person: Person, question: Question) -> Iterator[Turn]:
        """Yield a question's turn."""
        self._prepare(person)
        chat = self._memory.conversation(_ASKING, user=person.user)
        try:
            yield chat.begin_turn(question.text, budget=self._budget, now=person.now)
        finally:
            chat.delete()

    @cached_property
    def _memory(self) -> Memory:
        return self._stack.enter_context(Memory(self._folder / "memory"))

    def _prepare(self, person: Person) -> None:
        """Store a person's history if needed, and wait for its vectors."""
        if person.user in self._prepared:
            return

        memory = self._memory.for_user(person.user)
        if person.user not in self._filled.records:
            memory.forget()  # An earlier run may have been interrupted here.
            for name, turns in groupby(person.turns, lambda turn: turn.conversation):
                messages = [
                    {"role": turn.role, "name": turn.name, "text": turn.text.strip() or "…", "created": turn.created}
                    for turn in turns
                ]
                memory.conversation(name).add_many(messages)
            self._filled.add(person.user)

        with suppress(NotFound):
            memory.conversation(_ASKING).delete()
        memory.wait_indexed()
        self._prepared.add(person.user)

    def _recall_chunks(self, person: Person, question: Question) -> str:
        """Return the best chunks that fit the budget, oldest first."""
        if person.user not in self._peers:
            folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
            embedder = load_embedder(Settings(data=folder))
            hits = self._budget // _CHUNK_TOKENS + 1
            self._peers = {person.user: fill_lancedb(folder / "lance", embedder, make_chunks(person), hits)}

        chosen = []
        room = self._budget
        for chunk in self._peers[person.user](question.text):
            if (tokens := estimate_tokens(chunk)) <= room:
                chosen.append(chunk)
                room -= tokens
        return "\n".join(sorted(chosen))


def make_chunks(person: Person) -> list[str]:
    """Split a person's conversations into dated chunks, as a program would for a vector database."""
    chunks = []
    for (_, day), turns in groupby(person.turns, lambda turn: (turn.conversation, turn.created.date())):
        transcript = " ".join(f"{turn.name or turn.role}: {turn.text}" for turn in turns)
        chunks += [f"[{day}] {piece}" for piece in textwrap.wrap(transcript, _CHUNK_CHARACTERS)]
    return chunks


def run_calls(turn: Turn, calls: Sequence[str]) -> list[Step]:
    """Store a reply that calls the tool with these arguments, and return each call with its result."""
    name = turn.tools[0]["function"]["name"]
    tool_calls = [
        {"id": f"call_{len(turn.messages)}_{place}", "type": "function", "function": {"name": name, "arguments": text}}
        for place, text in enumerate(calls)
    ]
    turn.finish({"role": "assistant", "content": None, "tool_calls": tool_calls})

    steps = []
    for call in turn.calls:
        found = turn.look_up(call)
        turn.add_result(call, found)
        steps.append(Step(call.arguments, found.text))
    return steps
