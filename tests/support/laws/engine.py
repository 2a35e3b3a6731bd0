"""Run stories and collect their violations. This module is independent of any feature.

1. Stories with the same world events share a store, and wait for each other at each event. So one restore serves all.
2. A prefix that several stories share is read and checked only once.
3. Half of all pairs are not applicable. They leave their user unchanged, so the next story reuses it.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from mnemolog.client import Conflict, MnemologError, NotFound
from tests.support.laws.oracle import Law, Place
from tests.support.laws.readers import READERS, read_all
from tests.support.laws.replays import Replays
from tests.support.laws.rows import ROWS, WORLD
from tests.support.laws.steps import Breach, Step, Steps
from tests.support.laws.stores import Store
from tests.support.laws.story import NotApplicable, NotIdempotent, Story, need
from tests.support.laws.words import Word

Shown = dict[str, set[Word]]


class Outcome(NamedTuple):
    """The words that each reader shows after a step, and any violations."""

    shown: Shown
    breaches: list[Breach]


class Engine:
    def __init__(self, open_store: Callable[[], Store]) -> None:
        self.outcomes: dict[Steps, Outcome] = {(): Outcome({name: set() for name in READERS}, [])}
        """Keyed by the preceding steps, without the skipped ones."""
        self._open_store = open_store
        self._ended: dict[Steps, Story] = {}
        self._replays: dict[Story, Replays] = defaultdict(Replays)
        self._names = (f"user{number}" for number in itertools.count())
        self._has_bystanders = True

    def play(self, stories: Iterable[Steps], *, replays_all: bool = True, has_bystanders: bool = True) -> list[Breach]:
        """Run the stories, and return their distinct violations.

        With `replays_all`, fully replay each one at the end. Without `has_bystanders`, skip `Law.APART`.
        """
        self._has_bystanders = has_bystanders
        by_events = defaultdict(list)
        for steps in stories:
            by_events[tuple(step.row for step in steps if step.row in WORLD)].append(steps)

        breaches: list[Breach] = []
        for group in by_events.values():
            with self._open_store() as store:
                self._ended.clear()
                self._replays.clear()
                plays = [self._play_story(store, steps, breaches, replays_all=replays_all) for steps in group]
                for event, *_ in itertools.zip_longest(*plays):
                    event()
        return list(dict.fromkeys(breaches))

    def shrink(self, breach: Breach) -> Breach:
        """Minimize a failing story by removing the steps that the violation does not depend on."""
        for dropped in reversed(breach.steps[:-1]):
            shorter = tuple(step for step in breach.steps if step != dropped)
            for other in self.play([shorter]):
                if (other.steps[-1], other.verb, other.word) == (breach.steps[-1], breach.verb, breach.word):
                    breach = other
        return breach

    def _play_story(
        self, store: Store, steps: Steps, breaches: list[Breach], *, replays_all: bool
    ) -> Iterator[Callable[[], None]]:
        """Run a story's steps and collect its violations. Yield each store-wide event, and resume once it has run."""
        beginnings = (steps[:count] for count in range(len(steps), 0, -1))
        played = next((beginning for beginning in beginnings if beginning in self._ended), ())
        story = self._ended.pop(played, None) or Story(store, next(self._names))

        for step in steps[len(played) :]:
            story.shown = self.outcomes[played].shown
            story.is_judged = (*played, step) not in self.outcomes
            if self._has_bystanders:
                story.bystanders.begin_step(story)
            try:
                failure = yield from _take_step(story, step)
            except NotApplicable:
                continue

            played = (*played, step)
            story.rows[step.label] = step.row
            self._replays[story].record(story)
            if played not in self.outcomes:
                # Replays come first, because some readers store turns.
                faults = self._replays[story].judge(story, is_thorough=replays_all and step == steps[-1])
                strays = list(story.bystanders.judge(story))
                shown = read_all(story)
                found = [Breach(played, *failure)] if failure else _judge(story, played, shown)
                found += [Breach(played, Law.AGREE, fault) for fault in faults]
                found += [Breach(played, Law.APART, stray) for stray in strays]
                self.outcomes[played] = Outcome(shown, found)

            outcome = self.outcomes[played]
            story.expect.end_step(_list_places(story.shown), _list_places(outcome.shown))
            breaches += outcome.breaches
        self._ended[played] = story


def _take_step(story: Story, step: Step):
    """Run a step and yield its store-wide event, if any. On failure, return the violated law and a description."""
    row = ROWS[step.row]
    targets = need([thing for thing in story.things if thing.label == step.target]) if step.target else []
    story.label = step.label
    story.expect.begin_step(step.label, getattr(row, "law", Law.FRAME))

    try:
        yield from row(story, *targets) or ()
    except NotIdempotent:
        return Law.REPEAT, "writes again"
    except (NotFound, Conflict) as error:
        is_target_gone = any(ban.word.label == step.target for ban in story.expect.bans)
        if not (is_target_gone or story.expect.is_held):
            return Law.EFFECT, f"is rejected: {error}"
    except (MnemologError, AssertionError) as error:
        return Law.EFFECT, f"raises {error!r}"
    return None


def _judge(story: Story, steps: Steps, shown: Shown) -> list[Breach]:
    readers_by_fault = defaultdict(list)
    for name, reader in READERS.items():
        before, after = story.shown[name], shown[name]
        faults = list(story.expect.judge_bans(reader.view, before, after))
        if not reader.is_partial:
            faults += story.expect.judge_changes(name, reader.view, before, after)
        if reader.agrees_with:
            newly_disputed = (after ^ shown[reader.agrees_with]) - (before ^ story.shown[reader.agrees_with])
            faults += [(Law.AGREE, "disputes", word) for word in newly_disputed]

        for fault in faults:
            readers_by_fault[fault].append(name)
    return sorted((Breach(steps, *fault, tuple(names)) for fault, names in readers_by_fault.items()), key=str)


def _list_places(shown: Shown) -> set[Place]:
    return {(word, reader.view) for name, reader in READERS.items() if not reader.is_partial for word in shown[name]}
