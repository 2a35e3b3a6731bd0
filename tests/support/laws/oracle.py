"""The laws, the expectations that actions declare, and the check of each reader after a step.

An action declares its expectations after its call, so a rejected call declares none and must change nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, Flag, auto
from itertools import product
from typing import NamedTuple

from tests.support.laws.words import Thing, Word


class Law(Enum):
    EFFECT = "An operation does what it says, for every reader."
    FRAME = "It changes only what it names and what rests on that. A rejection changes nothing; a hold loses nothing."
    AWAY = "What was taken away stays away, until somebody asks for it back."
    TOOL = "A tool that has run is never hidden from the model, while its chat goes on."
    COPY = "A copy reads like its original, and then obeys the same laws."
    REPEAT = "Repeating a request changes nothing, now or later."
    REVERSE = "Doing a thing and taking it back changes nothing."
    AGREE = "Readers of one kind agree."
    BATCH = "An accepted batch has the same effect as its items in order, and a refused atomic batch has none."
    APART = "The data of a second user and of a second agent never changes, unless a step names it."


class View(Flag):
    """The kinds of readers."""

    PINS = auto()  # pinned memories, which every context includes
    LIST = auto()  # memories listed by a program
    HITS = auto()  # memories found by a model's search
    CONTEXT = auto()  # facts recalled as current
    PUBLIC = auto()  # the context without private items
    PAST = auto()  # everything recalled, including outdated facts
    PROMPT = auto()  # a chat's own history
    MESSAGES = auto()  # the search of messages
    EVENTS = auto()  # session events, which are never sent to a model
    STORE = auto()  # everything stored, including retired and withdrawn items
    EVIDENCE = auto()  # the shared memories cited by the user's answers
    AUDIT = auto()  # the system messages in a replay, which no other reader shows

    # Levels of removal, each of which includes the previous one.
    MEMORIES = PINS | LIST | HITS
    CURRENT = MEMORIES | CONTEXT | PUBLIC
    RECALL = CURRENT | PAST
    MODELS = RECALL | PROMPT | MESSAGES
    ALL = MODELS | EVENTS | STORE | EVIDENCE | AUDIT


Place = tuple[Word, View]


class Ban(NamedTuple):
    """A word that must not appear in these views. `cause` is the label of the step that removed it."""

    word: Word
    views: View
    cause: str


class Oracle:
    """The expectations declared by the steps of one story."""

    def __init__(self) -> None:
        self.bans: list[Ban] = []
        self.tools: dict[Word, str] = {}
        """Maps each tool that has run to the chat whose prompt must show it."""
        self.is_held = False
        self._changeable: dict[str, set[Place]] = defaultdict(set)
        self._unlearned: set[Place] = set()

    def begin_step(self, label: str, law: Law) -> None:
        """Start a step. Any change that the step does not declare is reported as a violation of `law`."""
        self._label, self._law = label, law
        self._due: set[Place] = set()
        self._learnable: set[Place] = set()
        self._unlearnable: set[Place] = set()

    # ---- promises ----------------------------------------------------------------------------------------------------

    def has(self, word: Word, views: View) -> None:
        """Expect a word to appear in these views after this step."""
        self._due.update(product([word], views))
        self.may_change_at(product([word], views))

    def gone(self, word: Word, views: View) -> None:
        """Expect a word to be absent from these views until a later step calls `lift`."""
        self.bans.append(Ban(word, views, self._label))
        self.may_change_at(product([word], views))

    def withheld(self, word: Word, views: View, cause: str) -> None:
        """Expect a new word to be absent from these views, until the earlier step `cause` is reversed."""
        self.bans.append(Ban(word, views, cause))
        self._changeable[cause].update(product([word], views))

    def never(self, word: Word, views: View) -> None:
        """Expect a word to be absent from these views, even if this step is undone."""
        self.bans.append(Ban(word, views, cause=""))

    def has_run(self, thing: Thing) -> None:
        """Expect the item's tool call to appear in its chat's prompts, until a later step calls `may_hide_tools`."""
        self.tools[thing.tool] = thing.chat

    def may_hide_tools(self, things: Iterable[Thing]) -> None:
        for thing in things:
            self.tools.pop(thing.tool, None)

    def lift(self, is_lifted: Callable[[Ban], bool]) -> list[Ban]:
        """Remove the matching bans, and return them."""
        lifted = [ban for ban in self.bans if is_lifted(ban)]
        self.bans = [ban for ban in self.bans if ban not in lifted]
        return lifted

    def may_change(self, things: Iterable[Thing], views: View = View.ALL) -> None:
        """Allow these items' words to appear or disappear, unless they are banned."""
        self.may_change_at(_list_places(things, views))

    def may_change_at(self, places: Iterable[Place]) -> None:
        self._changeable[self._label].update(places)

    def may_unlearn(self, things: Iterable[Thing]) -> None:
        """Allow the step to remove these items' memories as a side effect. The next `learn` must restore them."""
        self._unlearnable |= _list_places(things, View.RECALL | View.STORE)

    def learns(self, things: Iterable[Thing]) -> None:
        """Allow these items to become memories, and require any that were removed as a side effect to reappear."""
        self._learnable |= _list_places(things, View.RECALL)

    # ---- what earlier steps have promised ----------------------------------------------------------------------------

    @property
    def is_learning_due(self) -> bool:
        return bool(self._unlearned)

    def is_banned(self, word: Word, views: View = View.ALL) -> bool:
        return any(ban.word == word and ban.views & views for ban in self.bans)

    def list_changes(self, label: str) -> set[Place]:
        """Return everything that a step changed or was allowed to change."""
        return self._changeable[label]

    def list_changes_after(self, label: str) -> set[Place]:
        return {place for step, places in self._changeable.items() if label < step < self._label for place in places}

    # ---- judgement ---------------------------------------------------------------------------------------------------

    def judge_bans(self, view: View, before: set[Word], after: set[Word]) -> Iterator[tuple[Law, str, Word]]:
        """Yield the banned words that a reader shows. A violation is reported only at the step that causes it."""
        for word in after:
            causes = [ban.cause for ban in self.bans if ban.word == word and view in ban.views]
            if causes and min(causes) == self._label:
                yield Law.EFFECT, "leaves", word
            elif causes and word not in before:
                yield Law.AWAY, "brings back", word

    def judge_changes(
        self, reader: str, view: View, before: set[Word], after: set[Word]
    ) -> Iterator[tuple[Law, str, Word]]:
        """Yield the remaining words that a reader unexpectedly shows or omits."""
        changeable = self._changeable[self._label]
        owed = (self._unlearned & self._learnable) - changeable
        is_kept = self.is_held and view in View.STORE | View.EVIDENCE | View.AUDIT and self._law is not Law.COPY

        for word in before | after | self.tools.keys() | {word for word, _ in self._due | owed}:
            place = word, view
            if is_kept and word in before - after:
                yield Law.FRAME, "loses", word
            elif view is View.EVIDENCE or self.is_banned(word, view):  # Any answer can change the evidence.
                continue
            elif word in after:
                if word not in before and place not in changeable | self._learnable:
                    yield self._law, "adds", word
            elif place in self._due:
                yield Law.EFFECT, "lacks", word
            elif place in owed:
                yield Law.FRAME, "does not restore", word
            elif self.tools.get(word) == reader and (word in before or word.label == self._label):
                yield Law.TOOL, "hides", word
            elif word in before and place not in changeable | self._unlearnable:
                yield self._law, "loses", word

    def end_step(self, before: set[Place], after: set[Place]) -> None:
        """Record the step's changes, and the memories that the next `learn` must restore."""
        self._unlearned |= (before - after) & self._unlearnable
        self._unlearned -= self._changeable[self._label] | self._learnable
        self.may_change_at(before ^ after)


def _list_places(things: Iterable[Thing], views: View) -> set[Place]:
    return {place for thing in things for place in product(thing.words, views)}


def under(law: Law):
    """Set the law that an action violates if it makes an undeclared change. The default is `Law.FRAME`."""

    def mark(row):
        row.law = law
        return row

    return mark
