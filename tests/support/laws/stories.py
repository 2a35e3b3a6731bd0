"""The generated stories: every state with every operation in several settings, and long random ones."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator
from itertools import product

from tests.support.laws.rows import CASCADING, MAKERS, OPERATIONS, THINGS, WORLD, is_aimed
from tests.support.laws.steps import Step, Steps, parse_story
from tests.support.laws.words import TOPICS

STATES = [
    "b=said",
    "b=blocked",
    "b=learned",
    "b=wished",
    "b=confided",
    "b=written",
    "b=noted in chat",
    "b=imported",
    "b=recorded",
    "b=recorded; c=withdraw event@b",
    "b=paid by run",
    "b=waiting",
    "b=paid in session",
    "b=paid in langchain",
    "b=learned; c=correct@b",
    "b=learned; c=ask to forget@b",
    "b=learned; c=pin@b",
    "b=learned; c=tag@b",
    "b=learned; c=reword@b",
    "b=learned; c=retire@b",
    "b=learned; c=delete memory@b",
    "b=learned; c=say again@b",
    "b=learned; c=undo chat@b",
    "b=learned; c=hold",
    "b=learned at length; c=ask about@b",
    "b=wished; c=unpin@b",
    "b=wished; c=end wish@b",
    "b=written; c=look up@b",
    "b=written; c=search with tool@b",
    "b=shared; c=ask about@b",
    "b=paid; c=edit@b",
    "b=paid in session; c=compact",
    "b=paid in langchain; c=erase word@b",
]
"""The initial states that operations are applied to. Each follows `a=said`, an earlier turn in the "home" chat."""

SETTINGS = {
    "plain": "{}; f=learn again",
    "restored": "d=back up; {}; f=restore backup",
    "moved": "d=move; {}",
    "moved twice": "d=rehearse move; {}; f=move",
    "expired": "d=messages expire; {}",
    "held": "d=hold; {}; f=month passes",
    "undone meanwhile": "d=undo chat@a; {}; f=reverse undo",
    "key reused": "d=forget neighbour; {}; f=reuse key after days",
    "answered late": "d=begin reply; {}; f=month passes with policy; g=publish reply",
    "synced for months": "d=begin history; {}; f=month passes with policy; g=continue history",
}
"""The circumstances in which an operation runs. Adding one finds more bugs than adding seeds."""

_CALENDARS = [(), ("back up", "restore backup"), *((event,) for event in WORLD if "back" not in event)]
"""The store-wide event sequences for random stories. There are only a few, so that many stories can share a store."""
_FAVOURITES = ["learn", "reverse undo", "correct", "ask to forget", "restore"]


def list_pairs(states: Iterable[str], operations: Iterable[str], setting: str = "plain") -> Iterator[Steps]:
    """Yield a story for each combination of state, operation and target item."""
    for state, operation in product(states, operations):
        steps = parse_story(f"a=said; {state}")
        for target in _list_targets(operation, steps if operation in CASCADING else steps[1:]):
            yield steps + parse_story(SETTINGS[setting].format(Step("e", operation, target)))


def make_story(seed: int) -> Steps:
    """Return a random story: an initial state, followed by random steps until all labels are used."""
    dice = random.Random(seed)
    steps = parse_story(f"a={dice.choice(list(THINGS))}; {dice.choice(STATES)}")
    labels = list(TOPICS)[len(steps) :]
    calendar = dice.choice(_CALENDARS)
    events = dict(zip(sorted(dice.sample(labels, len(calendar))), calendar, strict=True))

    for label in labels:
        row = events.get(label) or dice.choice([*THINGS, *list(OPERATIONS) * 2, *_FAVOURITES * 3])
        steps += (Step(label, row, dice.choice(_list_targets(row, steps))),)
    return steps


def _list_targets(row: str, steps: Steps) -> list[str]:
    return [step.label for step in steps if step.row in MAKERS] if is_aimed(row) else [""]
