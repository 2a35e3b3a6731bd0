"""Define the order in which lines are packed. See `SECTIONS` at the end of this module.

Each section can use the space left by earlier ones. The packed lines are later sorted by time.

A *unit* is one line, or a question with its short replies. An *end* is the total block size, in tokens, at which a
section stops. `given` is the list of context ids stored with an answer, limited to `GIVEN_LIMIT`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from mnemolog.domain.aggregates.message import GIVEN_LIMIT
from mnemolog.recall.packing.lines import Unit
from mnemolog.recall.packing.packer import Packer
from mnemolog.recall.ranking.breadth import LEADERS
from mnemolog.recall.weights import WEIGHTS

_CUT_SHARED_SHARE = 0.25
"""If a shared memory has to be cut, it must fit within this fraction of the budget, not counting pins."""
_LEAST_SHARED_END, _MOST_SHARED_END = 0.5, 0.75
"""Pins and uncut shared memories may use between a half and three quarters of the budget."""
_WHOLE_SHARE, _RIVALLED_SHARE = 0.9, 0.65
"""Full answers may use up to 90% of the remaining space. If there are two, the first gets at least 65%."""


class Offer(NamedTuple):
    """The candidates for each section, sorted best first. `room` is the budget minus the block's fixed text."""

    budget: int
    room: int
    shared: Sequence[Unit]
    """The memories that all users share, such as a handbook."""
    memories: Sequence[Unit]
    matches: Sequence[Unit]
    """The messages that match the query."""
    statements: Sequence[Unit]
    """The user's statements about themselves."""
    ending: Sequence[Unit]
    """The last messages of the previous chat."""
    recent: Sequence[Unit]
    may_resume: bool
    """Whether the turn is short enough to be a continuation of the previous chat."""
    memory_items: int
    """The maximum number of pins and memories to add before any messages."""


def _pack_shared(packer: Packer, offer: Offer) -> None:
    """Add shared memories, cutting them if needed.

    They may use more than half of the budget only if the user's own matches still fit.
    """
    if not offer.shared:
        return
    budget, room = offer.budget, offer.room
    matches = [*(unit for unit in offer.memories if unit[0].score >= WEIGHTS.sparing_memory), *offer.matches]

    cut_end = min(packer.tokens + int(budget * _CUT_SHARED_SHARE), room)
    spare_end = min(room - sum(map(packer.estimate, matches)), int(budget * _MOST_SHARED_END))
    whole_end = min(max(cut_end, int(budget * _LEAST_SHARED_END), spare_end), room)
    leftover_end = room - sum(map(packer.estimate, [*offer.memories, *offer.matches, *offer.statements]))

    for unit in offer.shared:
        packer.fill([unit], whole_end, uncut=True)
        packer.fill([unit], cut_end)
        if unit[0].id not in packer.taken and packer.has_room(unit, leftover_end):
            return  # Leave this memory for `_pack_leftovers`, and don't let weaker ones use its space.


def _pack_whole_answers(packer: Packer, offer: Offer) -> None:
    """Add the answers to show in full, best first, leaving some room for the next one."""
    answers = sorted((unit for unit in offer.matches if unit[0].whole), key=lambda unit: -unit[0].score)
    for unit, runner_up in zip_longest(answers, answers[1:]):
        left = offer.room - packer.tokens
        reserved = packer.estimate(runner_up) if runner_up else 0
        share = max(left * _WHOLE_SHARE - reserved, left * _RIVALLED_SHARE)
        packer.fill([unit], packer.tokens + int(share))


def _pack_memories(packer: Packer, offer: Offer) -> None:
    """Give memories half of the remaining room. If there are no messages, `_pack_leftovers` adds them instead."""
    if offer.matches or offer.statements or offer.may_resume:
        packer.fill(offer.memories, (packer.tokens + offer.room) // 2, offer.memory_items)


def _pack_ending(packer: Packer, offer: Offer) -> None:
    """If the turn may continue the previous chat (e.g. "still broken"), include how that chat ended.

    The best matches are added first.
    """
    if offer.may_resume:
        packer.fill(offer.matches[:LEADERS], offer.room)
        end = min(packer.tokens + int(offer.budget * WEIGHTS.ending_share), offer.room)
        _fill_newest_first(packer, offer.ending, end, _index_units(offer.matches))


def _pack_matches(packer: Packer, offer: Offer) -> None:
    """Add the matching messages. After the best one, keep some room in reserve for statements."""
    statement_count = sum(map(len, offer.statements))
    reserve = int(offer.budget * WEIGHTS.statement_reserve) if statement_count else 0
    packer.fill(offer.matches[:1], offer.room)
    packer.fill(offer.matches, offer.room - reserve, GIVEN_LIMIT - statement_count)


def _pack_statements(packer: Packer, offer: Offer) -> None:
    """Add the user's statements about themselves. When space is tight, only short ones are included."""
    matches = _index_units(offer.matches)
    is_crowded = packer.tokens + sum(map(packer.estimate, offer.matches)) > offer.room
    for unit in offer.statements:
        matching = [matches[line.id] for line in unit if line.id in matches]
        is_short = sum(map(packer.estimate, matching or [unit])) <= WEIGHTS.short_statement_tokens
        if packer.has_all(unit[0].only_with) and (is_short or not is_crowded):
            packer.fill(matching or [unit], offer.room, uncut=not matching)


def _pack_leftovers(packer: Packer, offer: Offer) -> None:
    if offer.statements:  # Retry the matches only if space was held back for statements.
        packer.fill(offer.matches, offer.room)
    packer.fill(offer.memories, offer.room)
    packer.fill(offer.shared, offer.room, uncut=True)
    packer.fill(offer.shared, offer.room)


def _pack_recent(packer: Packer, offer: Offer) -> None:
    _fill_newest_first(packer, [*offer.ending, *offer.recent], offer.room, {})


def _fill_newest_first(packer: Packer, units: Sequence[Unit], end: int, matches: Mapping[str, Unit]) -> None:
    """Add recent messages, newest first, using the matching passage for any that also match the query.

    Half of `GIVEN_LIMIT` is reserved for the model's own searches.
    """
    for unit in units:
        packer.fill([matches[line.id] for line in unit if line.id in matches], end)
        lacking = tuple(line for line in unit if line.id not in packer.taken and line.id not in matches)
        if not lacking:
            continue
        if packer.has_room(lacking, end):
            packer.fill([lacking], end, GIVEN_LIMIT // 2, uncut=True)
        elif lacking[-1].speaker == "user":
            return  # Don't add older messages, since the one that didn't fit may correct them.


def _index_units(units: Sequence[Unit]) -> dict[str, Unit]:
    return {line.id: unit for unit in units for line in unit}


SECTIONS: Sequence[Callable[[Packer, Offer], None]] = (
    # These sections are packed after pinned memories and wishes. Each comment gives that section's size limit.
    _pack_shared,  # half of the budget, or three quarters if the user's matches still fit
    _pack_whole_answers,  # nine tenths of what is left
    _pack_memories,  # half of what is left
    _pack_ending,  # a fifth of the budget, after the three best matches
    _pack_matches,  # all but an eighth of the budget
    _pack_statements,  # this and later sections may use the whole budget
    _pack_leftovers,
    _pack_recent,
)
