"""Select the memories that are eligible for a query, before ranking or reading them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.search import SearchQuestion
from mnemolog.projections.words.metadata import Mask
from mnemolog.projections.words.owners import REPLACED, WordMatches
from mnemolog.recall.language.day_names import find_day_words
from mnemolog.recall.planning.topic import flag_periods
from mnemolog.recall.ranking.selection import choose_among_copies


class MemoryFilter(NamedTuple):
    """Masks over the positions of `WordMatches`. A mask is None if it does not apply."""

    eligible: Mask | None = None
    """The memories that may be returned."""
    identical: Sequence[int] = ()
    """The positions of the eligible memories that equal the query."""
    on_topic: Mask | None = None
    """Eligible memories that are from the requested period or mention its date. Others need a high score."""
    has_copies: Mask | None = None
    """The memories that were kept in place of older duplicates."""

    def stands_for_copies(self, places: Iterable[int | None]) -> bool:
        """Return whether any of these memories was kept in place of older duplicates."""
        return self.has_copies is not None and any(place is not None and self.has_copies[place] for place in places)


def filter_memories(words: WordMatches, question: SearchQuestion, *, with_copies: bool = False) -> MemoryFilter:
    """Build the filter for a question. For prompts, only the newest duplicate is kept unless `with_copies` is set."""
    if not len(words.dates):
        return MemoryFilter(words.eligible, words.identical)

    eligible = np.ones(len(words.dates), bool) if words.eligible is None else words.eligible.copy()
    if question.periods is not None:
        eligible &= flag_periods(words.dates, question.periods)

    on_topic = None
    if question.named_periods is not None:
        # The term index may have grown since `words` was computed, so ignore positions that are out of range.
        naming = find_day_words(words.texts, question.named_days)
        on_topic = flag_periods(words.dates, question.named_periods)
        on_topic[naming[naming < len(on_topic)]] = True

    has_copies = None
    if question.for_prompt and not with_copies:
        is_older, has_copies = _flag_copies(words, eligible, on_topic)
        eligible &= ~is_older

    return MemoryFilter(
        None if words.eligible is None and eligible.all() else eligible,
        [place for place in words.identical if eligible[place]],
        None if on_topic is None else on_topic & eligible,
        has_copies,
    )


def _flag_copies(words: WordMatches, eligible: Mask, on_topic: Mask | None) -> tuple[Mask, Mask]:
    """Flag the older duplicates, and the newest copies that are kept in their place.

    A copy outside the requested period may score too low, so it never replaces one inside the period.
    """
    is_older, has_copies = np.zeros((2, len(eligible)), bool)
    places = np.flatnonzero(eligible & (words.text_numbers != REPLACED))[::-1]  # On a tie, keep the first.
    # If the query names a period, use the lowest bit to keep duplicates inside the period separate from those outside.
    texts = words.text_numbers[places] if on_topic is None else 2 * words.text_numbers[places] + on_topic[places]

    is_repeated = np.bincount(texts)[texts] > 1
    places = places[is_repeated]
    has_copies[places[choose_among_copies(texts[is_repeated], words.dates[places])]] = True
    is_older[places] = ~has_copies[places]
    return is_older, has_copies
