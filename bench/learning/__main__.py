"""Measure what learning stores: `python -m bench.learning FOLDER --url URL --model NAME`.

FOLDER contains a bare clone of each repository listed in `stories.py`. The endpoint must be OpenAI-compatible, and its
key is read from MNEMOLOG_EXTRACT_KEY. The labels are only patterns, so also read the printed memories.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import tempfile
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from bench.learning.guards import measure_guards
from bench.learning.stories import Piece, load_stories
from mnemolog import Memory
from mnemolog.client import Entry, Learned
from mnemolog.extraction.comparing import Comparer
from mnemolog.extraction.confirming import IS_OUTDATED, IS_REPEATED, ask_about_pair
from mnemolog.extraction.controls import Controls
from mnemolog.extraction.model import Meter
from mnemolog.extraction.similarity import find_related
from mnemolog.providers.chat_endpoint import open_reader
from mnemolog.providers.embedding_model import load_indexed
from mnemolog.settings.settings import Settings

_MEASURES = ("stories", "pairs", "guards")


def measure_story(memory: Memory, user: str, pieces: Sequence[Piece]) -> Counter[str]:
    """Learn one person's chats in order, and count the stored and retired memories."""
    counts = Counter[str]()
    holders: dict[str, set[str]] = {}  # learned true fact -> ids of the memories that state it
    for number, piece in enumerate(pieces):
        talk = memory.conversation(f"chat-{number}", user=user)
        created = f"{piece.chat.day}T12:00:00Z"
        talk.add_many([{"role": role, "text": text, "created": created} for role, text in piece.chat.lines])
        learned = talk.learn()
        false_ids = _find_matching(learned.added, *piece.false, "^The assistant")
        _print_piece(f"{user} {number}", learned, false_ids)
        counts.update({"chats": 1, "chats failed": bool(learned.failed), "tokens": learned.tokens})
        counts.update({"memories": len(learned.added), "memories false": len(false_ids)})
        current = memory.list(user=user, limit=200)
        for fact in piece.ends:
            if ids := holders.pop(fact, None):
                counts.update({"changes": 1, "changes seen": ids.isdisjoint(entry.id for entry in current)})
        for fact in piece.facts:
            ids = _find_matching(learned.added, fact) - false_ids
            counts.update({"facts": 1, "facts learned": bool(ids)})
            if ids:
                holders[fact] = ids
        lost = [fact for fact in holders if not _find_matching(current, fact)]
        counts.update({"true facts retired": len(lost)})
        for fact in lost:
            print("   LOST:", fact)
            del holders[fact]
    return counts


def _find_matching(entries: Iterable[Entry], *patterns: str) -> set[str]:
    return {entry.id for entry in entries if any(re.search(one, entry.text, re.IGNORECASE) for one in patterns)}


def _print_piece(title: str, learned: Learned, false_ids: set[str]) -> None:
    lines = [
        f"{title}: {learned.tokens} tokens" + ", FAILED" * bool(learned.failed),
        *(f"+ {entry.text}" + " (FALSE)" * (entry.id in false_ids) for entry in learned.added),
        *(f"- {entry.text}" for entry in learned.replaced),
        *(f"dropped as {reason}: {text}" for text, reason in learned.dropped),
    ]
    print("\n   ".join(lines), flush=True)


async def measure_pairs(settings: Settings, part: str) -> Counter[str]:
    """Count how many labelled pairs the model confirms, and how many would be retired after all checks.

    Each pair is labelled `changed`, `both` (true) or `same`. The model is assumed to have selected the pair.
    """
    reader, embedder = open_reader(settings), load_indexed(settings, ())

    async def embed(texts: Sequence[str]) -> Sequence[Sequence[float]]:
        return embedder.embed(texts)

    controls = Controls(reader)
    counts = Counter[str]()
    for pair in map(json.loads, Path(__file__).with_name("pairs.jsonl").read_text("utf-8").splitlines()):
        if pair["part"] != part:
            continue
        relation, old, new = pair["relation"], pair["old"], pair["new"]
        repeats = relation == "same"
        is_confirmed = await ask_about_pair(reader, IS_REPEATED if repeats else IS_OUTDATED, old, new, Meter()) is True
        near, close = await find_related({new: [old]}, embed)
        is_offered = bool(near) or await controls.is_trusted(Meter())
        comparer = Comparer(reader, controls, Meter(), close)
        is_retired = is_offered and bool(await comparer.confirm(old, new, repeats=repeats))
        print(relation, "retired:" if is_retired else "confirmed:" if is_confirmed else "kept:", old, new, flush=True)
        counts.update({relation: 1, f"{relation}, confirmed": is_confirmed, f"{relation}, retired": is_retired})
    return counts


def main(arguments: Sequence[str] | None = None) -> int:
    """Print the counts. Return 1 if a true fact is retired, or a false one is stored."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--url", default="http://127.0.0.1:11434/v1")
    parser.add_argument("--model", default="llama3.2")
    parser.add_argument("--wait", type=float, default=900, help="seconds that an answer may take")
    parser.add_argument("--part", choices=("tuning", "checking"), default="checking")
    parser.add_argument("--measure", choices=_MEASURES, default="stories", help="`guards` asks no model")
    parser.add_argument("--story", action="append", help="only the story of this name; may be repeated")
    options = parser.parse_args(arguments)
    key = os.environ.get("MNEMOLOG_EXTRACT_KEY", "")
    endpoint = {"extract_url": options.url, "extract_model": options.model, "extract_key": key}
    counts = Counter[str]()
    if options.measure == "guards":
        counts = measure_guards(options.folder, options.part)
    elif options.measure == "pairs":
        counts = asyncio.run(measure_pairs(Settings(**endpoint, extract_wait=options.wait), options.part))
    else:
        stories = load_stories(options.folder, options.part)
        if unknown := set(options.story or ()) - stories.keys():
            parser.error(f"there is no story named {min(unknown)!r}; choose from {', '.join(stories)}")
        settings = {"extract_wait": options.wait}
        with tempfile.TemporaryDirectory() as folder, Memory(folder, **endpoint, settings=settings) as memory:
            for name in dict.fromkeys(options.story or stories):
                counts.update(measure_story(memory, name, stories[name]))
    for name, count in sorted(counts.items()):
        print(f"{name}: {count:d}")
    return int(bool(counts["true facts retired"] or counts["both, retired"] or counts["memories false"]))


if __name__ == "__main__":
    raise SystemExit(main())
