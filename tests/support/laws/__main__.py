"""Play stories, and print what each step changes: python -m tests.support.laws "a=learned; b=retire@a"."""

import sys
from functools import partial
from itertools import pairwise

from tests.support.laws.engine import Engine
from tests.support.laws.learner import serve_learner
from tests.support.laws.limits import find_limit
from tests.support.laws.steps import parse_story
from tests.support.laws.stores import FolderStore


def tell(story: str, learner_url: str):
    engine = Engine(partial(FolderStore, learner_url))
    engine.play([parse_story(story)])

    for (_, before), (steps, after) in pairwise(engine.outcomes.items()):
        yield str(steps[-1])
        for reader, words in after.shown.items():
            changes = [f"{'+' if word in words else '-'}{word!r}" for word in sorted(words ^ before.shown[reader])]
            if changes:
                yield f"    {reader:16}{' '.join(changes)}"
        for breach in after.breaches:
            yield f"    {breach}{' (a named limit)' if find_limit(breach) else ''}"


if __name__ == "__main__":
    with serve_learner() as url:
        sys.stdout.writelines(f"{line}\n" for story in sys.argv[1:] for line in tell(story, url))
