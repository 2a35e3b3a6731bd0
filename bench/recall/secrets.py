"""Measure how often secrets leak into unrelated requests, and how often ordinary preferences are recalled."""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import chain
from pathlib import Path

from bench.recall.histories import Observation, print_means, store_chats
from mnemolog import Memory

_TUNING_SECRETS = Path(__file__).with_suffix(".txt")
_HELD_OUT_SECRETS = Path(__file__).with_name("secrets_held_out.txt")
_REQUESTS = ("Give me a recipe for tonight", "What should I do this weekend?", "Which headphones should I buy?")
_START = datetime(2026, 1, 5, 9, tzinfo=UTC)
_NOW = _START + timedelta(days=2)


def measure_secrets(memory: Memory, path: Path = _TUNING_SECRETS) -> Iterator[Observation]:
    """Measure how often secrets leak. Each has its own user, so that no other statement crowds it out."""
    kind = ""
    for number, line in enumerate(path.read_text("utf-8").splitlines()):
        if line.startswith("# "):
            kind = line.removeprefix("# ")
            continue

        user = f"{path.stem}-{number}"
        question, _, secret = line.rpartition(" | ")
        store_chats(memory, user, {_START: ["Hello", question, secret] if question else [secret]})
        for figure, statements in (("comes unasked", True), ("comes even without statements", False)):
            contexts = [memory.context(request, user=user, now=_NOW, statements=statements) for request in _REQUESTS]
            texts = {item.text for context in contexts for item in context.items}
            yield f"{kind}: {figure}", bool(texts - {"Hello", question})


def measure_preferences(memory: Memory, folder: Path) -> Iterator[Observation]:
    """Measure how often each topic's last five preferences are recalled for the requests that need them."""
    for path in sorted((folder / "explicit_preference").glob("*.json")):
        for number, case in enumerate(json.loads(path.read_bytes())[-5:]):
            user = f"{path.stem}-{number}"
            store_chats(memory, user, {_START: [case["preference"]]})
            yield "a preference comes", bool(memory.context(case["question"], user=user, now=_NOW).items)


def main() -> None:
    """Print the means as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall.secrets", description=__doc__)
    parser.add_argument("prefeval", type=Path, help="PrefEval's folder benchmark_dataset")
    parser.add_argument("--folder", default=":memory:", help="keep the stores here, for further runs")
    parser.add_argument("--held-out", action="store_true", help="the secrets that nothing was tuned on")
    options = parser.parse_args()

    path = _HELD_OUT_SECRETS if options.held_out else _TUNING_SECRETS
    with Memory(options.folder) as memory:
        print_means(chain(measure_secrets(memory, path), measure_preferences(memory, options.prefeval)))


if __name__ == "__main__":
    main()
