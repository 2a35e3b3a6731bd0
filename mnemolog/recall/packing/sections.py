"""The order in which lines take their room. `SECTIONS`, at the end, is the specification.

A section may use what the earlier ones have left. The order of the lines in the text is another matter: by time.

A *unit* is one line, or a question with its short replies. An *end* is the size of the whole block, in tokens, at which
a section stops. `given` is the list of a context's ids that an answer stores, up to `GIVEN_LIMIT`.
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
"""A shared memory is cut to fit only within this share of the budget, counted from the end of the pins."""
_LEAST_SHARED_END, _MOST_SHARED_END = 0.5, 0.75
"""The share of the budget that pins and whole shared memories may fill together."""
_WHOLE_SHARE, _RIVALLED_SHARE = 0.9, 0.65
"""The share of the remaining room that whole answers may take, and the least that the first of two gets."""


class Offer(NamedTuple):
    """The units that compete for a block, each kind best first. `room` is the `budget` without the block's frame."""

    budget: int
    room: int
    shared: Sequence[Unit]
    """The memories that all users share, such as a handbook."""
    memories: Sequence[Unit]
    matches: Sequence[Unit]
    """The messages that match the query. The next three kinds need not match."""
    statements: Sequence[Unit]
    """What the user has said about themselves."""
    ending: Sequence[Unit]
    """The last messages of the previous chat."""
    recent: Sequence[Unit]
    may_resume: bool
    """Whether the turn is so short that it may continue that chat."""
    memory_items: int
    """How many places in `given` pins and memories may take before the messages have had theirs."""


def _pack_shared(packer: Packer, offer: Offer) -> None:
    """Add each shared memory whole, or else cut. Beyond half of the budget, leave the room that matches need."""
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
            return  # It will come with the leftovers, unless a weaker one takes that room now.


def _pack_whole_answers(packer: Packer, offer: Offer) -> None:
    """Add the answers that are wanted whole, best first. Each leaves some room for the next, if that needs it."""
    answers = sorted((unit for unit in offer.matches if unit[0].whole), key=lambda unit: -unit[0].score)
    for unit, runner_up in zip_longest(answers, answers[1:]):
        left = offer.room - packer.tokens
        reserved = packer.estimate(runner_up) if runner_up else 0
        share = max(left * _WHOLE_SHARE - reserved, left * _RIVALLED_SHARE)
        packer.fill([unit], packer.tokens + int(share))


def _pack_memories(packer: Packer, offer: Offer) -> None:
    """Give memories half of the room. If no message competes with them, they are all leftovers."""
    if offer.matches or offer.statements or offer.may_resume:
        packer.fill(offer.memories, (packer.tokens + offer.room) // 2, offer.memory_items)


def _pack_ending(packer: Packer, offer: Offer) -> None:
    """For a turn such as "still broken", add the best matches and then the last chat's ending."""
    if offer.may_resume:
        packer.fill(offer.matches[:LEADERS], offer.room)
        end = min(packer.tokens + int(offer.budget * WEIGHTS.ending_share), offer.room)
        _fill_newest_first(packer, offer.ending, end, _index_units(offer.matches))


def _pack_matches(packer: Packer, offer: Offer) -> None:
    """Add the matching messages. All but the best leave a reserve for the statements."""
    statement_count = sum(map(len, offer.statements))
    reserve = int(offer.budget * WEIGHTS.statement_reserve) if statement_count else 0
    packer.fill(offer.matches[:1], offer.room)
    packer.fill(offer.matches, offer.room - reserve, GIVEN_LIMIT - statement_count)


def _pack_statements(packer: Packer, offer: Offer) -> None:
    """Add the statements. Only a short one displaces a match, and one that matches comes as it would have anyway."""
    matches = _index_units(offer.matches)
    is_crowded = packer.tokens + sum(map(packer.estimate, offer.matches)) > offer.room
    for unit in offer.statements:
        matching = [matches[line.id] for line in unit if line.id in matches]
        is_short = sum(map(packer.estimate, matching or [unit])) <= WEIGHTS.short_statement_tokens
        if packer.has_all(unit[0].only_with) and (is_short or not is_crowded):
            packer.fill(matching or [unit], offer.room, uncut=not matching)


def _pack_leftovers(packer: Packer, offer: Offer) -> None:
    """Give the room that is left to what did not fit its share."""
    if offer.statements:  # Otherwise the matches have had all of the room.
        packer.fill(offer.matches, offer.room)
    packer.fill(offer.memories, offer.room)
    packer.fill(offer.shared, offer.room, uncut=True)
    packer.fill(offer.shared, offer.room)


def _pack_recent(packer: Packer, offer: Offer) -> None:
    _fill_newest_first(packer, [*offer.ending, *offer.recent], offer.room, {})


def _fill_newest_first(packer: Packer, units: Sequence[Unit], end: int, matches: Mapping[str, Unit]) -> None:
    """Add the recent lines that the block lacks. They leave half of `given` for the turn's look-ups.

    A line that is among the `matches` is added as that match, with the passage that fits the query.
    """
    for unit in units:
        packer.fill([matches[line.id] for line in unit if line.id in matches], end)
        lacking = tuple(line for line in unit if line.id not in packer.taken and line.id not in matches)
        if not lacking:
            continue
        if packer.has_room(lacking, end):
            packer.fill([lacking], end, GIVEN_LIMIT // 2, uncut=True)
        elif lacking[-1].speaker == "user":
            return  # This message may correct an older one, which must not come without it.


def _index_units(units: Sequence[Unit]) -> dict[str, Unit]:
    return {line.id: unit for unit in units for line in unit}


SECTIONS: Sequence[Callable[[Packer, Offer], None]] = (
    # After pins and wishes. Each section ends at:
    _pack_shared,  # half of the budget, or three quarters if the user's matches need no more
    _pack_whole_answers,  # nine tenths of what is left
    _pack_memories,  # half of what is left
    _pack_ending,  # a fifth of the budget, behind the three best matches
    _pack_matches,  # all but an eighth of the budget
    _pack_statements,  # the budget, as do the following
    _pack_leftovers,
    _pack_recent,
)
