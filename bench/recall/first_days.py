"""Measure whether the first turn of a new chat has what a user of a few days would expect.

    python -m bench.recall.first_days PrefEval/benchmark_dataset

`first_days.jsonl` is model-written and model-labelled, and was used for tuning.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator, Sequence
from datetime import timedelta
from itertools import chain
from pathlib import Path

from bench.recall.histories import Chat, Observation, print_means, store_chats
from bench.recall.statements import interleave, read_other_chats
from mnemolog import Memory
from mnemolog.projections.words.splitting import fold_text

_STORIES = Path(__file__).with_suffix(".jsonl")
_OTHER_MESSAGES = 200
_DAY = timedelta(days=1)


def measure(memory: Memory, store: str, others: Sequence[Chat]) -> Iterator[Observation]:
    """Store each user among other chats, so that the last chat is still their own, and ask their requests."""
    for story in map(json.loads, _STORIES.read_bytes().splitlines()):
        user = f"{story['user']}-{store}"
        *earlier, last = (list(chain(*pairs)) for pairs in story["chats"])
        chats = interleave(earlier, others)
        chats[max(chats) + _DAY] = last
        store_chats(memory, user, chats)

        for request, needed in story["requests"]:
            context = memory.conversation("new", user=user).context(request, now=max(chats) + _DAY)
            yield (
                f"{store}: has what is needed",
                any(fold_text(needed) in fold_text(item.text) for item in context.items),
            )
            yield f"{store}: tokens", context.tokens


def main() -> None:
    """Print the means as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall.first_days", description=__doc__)
    parser.add_argument("prefeval", type=Path, help="PrefEval's folder benchmark_dataset")
    parser.add_argument("--folder", default=":memory:", help="keep the stores here, for further runs")
    options = parser.parse_args()

    others = read_other_chats(options.prefeval, _OTHER_MESSAGES)
    with Memory(options.folder) as memory:
        print_means(chain(measure(memory, "young", []), measure(memory, "old", others)))


if __name__ == "__main__":
    main()
