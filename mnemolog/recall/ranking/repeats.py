"""Find repeats of a recalled text. Six copies of "I had a migraine today" share a line, but are six events.

1. A copy has the same speaker and the same text, apart from case and spacing. A question with short replies is a copy
   only if its replies are equal, too.
2. A copy only counts if it is visible. Checking that requires reading its row, so the number of copies is limited.
3. If the text was said during a period mentioned in the query, only copies from that period count.

A *place* is a message's index in the table.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import chain

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import Period, RankedMessage, Repeats
from mnemolog.projections.messages.table import Mask, MessageTable, Places
from mnemolog.recall.history.exchanges import flag_among, share_exchanges
from mnemolog.recall.planning.topic import flag_periods

_BEST_HITS = 4
_COPIES_OF_BEST, _COPIES_OF_OTHERS = 500, 60
"""The total number of copies to read for the top hits, and for the remaining hits. The oldest is always read."""


class RepeatFinder:
    """Finds out when each hit was repeated. The table must not grow while this is in use."""

    def __init__(self, table: MessageTable, showable: Mask, periods: Sequence[Period]) -> None:
        self._table = table
        self._showable = showable
        self._periods = periods

    async def add_repeats(
        self,
        hits: Sequence[RankedMessage],
        places: Mapping[str, int],
        read_rows: Callable[[Sequence[int]], Awaitable[Mapping[int, MessageRow | None]]],
    ) -> list[RankedMessage]:
        """Annotate each hit with the timestamps of its duplicates. `places` maps hit ids to positions."""
        hit_places = [places[hit.message["id"]] for hit in hits]
        copies, replies = self._find_copies(hit_places)
        if not copies:
            return list(hits)

        # Read the copies and their short replies. Copies with a hidden row are not counted.
        read_copies = _limit_copies(copies, hit_places[:_BEST_HITS], _COPIES_OF_BEST)
        read_copies |= _limit_copies(copies, hit_places[_BEST_HITS:], _COPIES_OF_OTHERS)
        units = {copy: [copy, *replies.get(copy, ())] for copy in chain(*read_copies.values())}
        rows = await read_rows(list(chain(*units.values())))

        repeats = {}
        for place, read in read_copies.items():
            times = [int(self._table.time[copy]) for copy in read if all(rows[part] for part in units[copy])]
            if times:
                repeats[place] = Repeats(tuple(times), has_more=len(read) < len(copies[place]))
        return [hit._replace(repeats=repeats.get(place)) for hit, place in zip(hits, hit_places, strict=True)]

    def _find_copies(self, places: Sequence[int]) -> tuple[dict[int, Places], dict[int, list[int]]]:
        """Find the copies of each message, oldest first. Also return the short replies to each question."""
        table = self._table
        counts = np.bincount(table.text_number[self._showable], minlength=len(self._showable))
        repeated = [place for place in places if counts[table.text_number[place]] > 1]
        if not repeated:
            return {}, {}

        candidates = np.flatnonzero(self._showable & flag_among(table.text_number, table.text_number[repeated]))
        candidates = candidates[np.argsort(table.time[candidates], kind="stable")]

        # A short reply such as "Yes" only counts as part of its question's exchange.
        exchanges, numbers = share_exchanges(table, self._showable)
        is_reply = np.zeros(len(self._showable), bool)
        is_reply[exchanges.places] = True
        is_reply[exchanges.questions] = False
        candidates = candidates[~is_reply[candidates]]

        # Encode the role in the lowest bit, so that messages are only duplicates if their roles match too.
        numbers = 2 * numbers + table.by_assistant
        in_period = flag_periods(table.time, self._periods)

        copies = {}
        for place in repeated:
            found = candidates[(numbers[candidates] == numbers[place]) & (candidates != place)]
            if in_period[place]:
                found = found[in_period[found]]
            if len(found) and not is_reply[place]:
                copies[place] = found

        asked = np.flatnonzero(flag_among(exchanges.questions, candidates)).tolist()
        return copies, {unit[0]: unit[1:] for unit in map(exchanges.list_places, asked)}


def _limit_copies(copies: Mapping[int, Places], places: Sequence[int], room: int) -> dict[int, list[int]]:
    limited = {}
    for place in filter(copies.__contains__, places):
        oldest, *others = copies[place].tolist()
        newest = others[max(len(others) - room, 0) :]
        limited[place] = [oldest, *newest]
        room -= len(newest)
    return limited
