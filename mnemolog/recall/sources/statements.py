"""Collect a user's statements about themselves. "I'm vegan" is relevant to a recipe, although it isn't similar.

1. A probe is a direction in vector space, so candidates are found with an ordinary vector search.
2. Statements are ranked by how likely they are to be lasting facts, whether the turn needs that kind of fact, and their
   similarity to the turn.
3. A later statement of the same kind, such as a new address, may replace an earlier one. The earlier one is never shown
   without the later one.
4. Withdrawn, erased and filtered messages are excluded as for any hit, and so are secrets and logs.
5. A short reply such as "Peanuts." comes with the question that it answers.

A *probe* is a linear classifier on a vector (`calibration.fitting`). A *log* is a series of messages such as "I walked
6,200 steps today". A context is *crowded* if its matches alone fill the budget.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import RankedMessage
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.messages.table import NONE, Mask, Places, select_top
from mnemolog.projections.messages.vectors import Cosines
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.calibration.fitting import (
    CHANGE,
    LASTING,
    TOLD_KINDS,
    Calibration,
    Matrix,
)
from mnemolog.recall.history.reader import Rows
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.history.statement_texts import UNCUT_CHARACTERS, cut_question, cut_statement
from mnemolog.recall.ranking.selection import choose_among_copies
from mnemolog.recall.sources.room import estimate_line, may_leave_room
from mnemolog.recall.weights import WEIGHTS

_ROUNDS = 5
"""The maximum number of selection rounds. Another round runs if a chosen statement cannot be shown."""
_RESERVES = 1.25
"""When space is tight, we select extra statements, because some of them are already included as matches."""
_BEST_MESSAGES, _NEWEST_MESSAGES = 96, 32
"""In a long history, the candidates are the best matches for each search vector, plus the newest messages."""
_ALL_UP_TO_MESSAGES = 250
"""If the user has at most this many messages, they are all candidates."""


async def rank_statements(
    history: History, among: Mask, encoding: Encoding, cosines: Cosines | None, count: int
) -> StatementRanking | None:
    """Rank the statements in the open table. Return None if there are none or the index is unavailable."""
    calibration = history.calibration
    if calibration is None or encoding.readable < WEIGHTS.readable:
        return None
    try:
        places = await _find_statements(history, among, calibration, encoding)
    except Unavailable:
        return None
    if not len(places):
        return None

    similarity = cosines.weighted / (1 - encoding.chance.usual) if cosines else np.zeros(len(among))
    statements = StatementRanking(history, places, calibration.probe_turn(encoding.vector), similarity, count)
    history.reader.expect(statements.list_likely_places())
    return statements


async def _find_statements(history: History, among: Mask, calibration: Calibration, encoding: Encoding) -> Places:
    table, probes = history.table, history.probes
    places = np.flatnonzero(among & table.embedded & ~table.by_assistant)
    if len(places) > _ALL_UP_TO_MESSAGES:
        distinct = places[choose_among_copies(table.text_number[places], places)]
        best = await history.vectors.find_best(distinct, _make_directions(calibration, encoding), _BEST_MESSAGES)
        first_copies = table.text_number[best]  # Add the oldest copies, in case the newest were withdrawn.
        first_copies = first_copies[among[first_copies] & ~table.by_assistant[first_copies]]
        places = np.unique(np.concatenate([best, first_copies, distinct[-_NEWEST_MESSAGES:]]))

    candidates = places[np.argsort(table.time[places], kind="stable")].tolist()
    await probes.add(candidates, calibration)
    return np.array([place for place in candidates if place in probes.statements], np.intp)


def _make_directions(calibration: Calibration, encoding: Encoding) -> Matrix:
    """Return two search vectors: one for statements relevant to this turn, and one for clear facts or changes."""
    probes = calibration.message_probes[:, :-1]  # Drop the intercepts, which don't affect the ranking.
    needs = np.maximum(calibration.probe_turn(encoding.vector), 0)
    need = WEIGHTS.needed_kind * needs @ probes[TOLD_KINDS]
    similarity = WEIGHTS.statement_cosine / (1 - encoding.chance.usual) * np.asarray(encoding.vector)
    return np.array([probes[LASTING] + need + similarity, probes[LASTING] + probes[CHANGE]], np.float32)


class StatementRanking:
    """Selects the statements for one turn. Statements are numbered by their index in `places`."""

    def __init__(self, history: History, places: Places, turn: Matrix, cosines: Scores, count: int) -> None:
        """Choose the `count` best statements from `places`, a list of table positions with the oldest first.

        `turn` says how much the turn needs each kind of fact. `cosines` has an entry for each message of the table.
        """
        self._history = history
        self._table = history.table
        self._places = places
        self._count = count
        self._is_left = np.ones(len(places), bool)
        self._shown: dict[int, list[MessageRow]] = {}
        """The rows to show for each statement that was read, including its question if needed."""

        values = np.array([history.probes.values[place] for place in places.tolist()])
        self._in_first_person = np.array([place in history.probes.in_first_person for place in places.tolist()])
        self._change = values[:, CHANGE]
        kinds = np.maximum(values[:, TOLD_KINDS], 0)
        self._main_kinds = kinds.argmax(axis=1)
        self._kind_values = kinds.max(axis=1)

        need = (kinds * np.maximum(turn, 0)).sum(axis=1)
        self._scores = values[:, LASTING] + WEIGHTS.needed_kind * need + WEIGHTS.statement_cosine * cosines[places]
        self._choose()

    def list_likely_places(self) -> list[int]:
        """Return the positions of the messages that `collect` will probably read."""
        numbers = [*self._ranked[: self._count + 2], *chain(*self._groups)]
        return self._history.add_questions(self._places[numbers].tolist())

    async def collect(self, matches: Sequence[RankedMessage], budget: int) -> list[RankedMessage]:
        """Return the best statements. Each is preceded by any later statements that may supersede it.

        If the matches already fill the `budget`, we only check statements that could fit in the reserved space. Pass 0
        if the budget is unknown.
        """
        is_crowded = budget > 0 and not may_leave_room(matches, budget)
        for attempt in range(_ROUNDS):
            if attempt:
                self._choose()
            if is_crowded:
                self._groups = self._select_short(_RESERVES * WEIGHTS.statement_reserve * budget)

            # From the third round on, read ahead to reduce the number of rounds.
            ahead = self._ranked[: self._count << (attempt - 1)] if attempt > 1 else []
            await self._read(list(dict.fromkeys(chain(ahead, *self._groups))))
            if self._is_left[list(chain(*self._groups))].all():
                break
        return self._list_hits()

    def _list_hits(self) -> list[RankedMessage]:
        """Return the groups as hits. `only_with` prevents a statement from appearing without its later changes."""
        hits: dict[str, RankedMessage] = {}
        for rank, group in enumerate(self._groups):
            later_ids: tuple[str, ...] = ()
            for number in group:
                rows = self._shown[number] if self._is_left[number] else []
                for row in rows:
                    hits.setdefault(row["id"], RankedMessage(row, -rank, source="statement", only_with=later_ids))
                later_ids += tuple(row["id"] for row in rows)
        return list(hits.values())

    def _choose(self) -> None:
        self._ranked = self._rank()
        self._groups = self._group_with_changes(np.array(self._ranked[: self._count], np.intp))

    def _select_short(self, tokens: float) -> list[list[int]]:
        """Select the groups of statements that may be short enough to replace a match, up to `tokens` in total."""
        groups = []
        for group in self._groups:
            # Groups are sorted newest first, so the originally selected statement comes last.
            length = int(self._table.length[self._places[group[-1]]])
            may_be_cut = length > UNCUT_CHARACTERS
            if tokens > 0 and (may_be_cut or estimate_line(length) <= WEIGHTS.short_statement_tokens):
                groups.append(group)
                tokens -= 0 if may_be_cut else estimate_line(length)
        return groups

    def _rank(self) -> list[int]:
        numbers = np.flatnonzero(self._is_left)
        numbers = numbers[choose_among_copies(self._table.text_number[self._places[numbers]], numbers)]
        return list(numbers[select_top(self._scores[numbers], len(numbers))].tolist())

    def _group_with_changes(self, best: Places) -> list[list[int]]:
        """Group each statement with later ones that may supersede it: the clearest change and the newest one."""
        # These arrays have one row per entry in `best`, and one column per statement.
        numbers = np.arange(len(self._places))
        is_later_alike = (numbers > best[:, None]) & (self._main_kinds == self._main_kinds[best, None]) & self._is_left
        shared_kind = np.minimum(self._kind_values, self._kind_values[best, None]) * is_later_alike
        changes = shared_kind * self._change
        clearest = changes.max(axis=1, initial=WEIGHTS.least_change, keepdims=True)

        # A clear statement of the same kind also counts as a change. For example, "I live in Rome" supersedes an
        # earlier address.
        may_change = (shared_kind >= WEIGHTS.sure_kind) & self._in_first_person
        may_change |= changes >= np.maximum(clearest * WEIGHTS.rival_change, WEIGHTS.least_change)

        # A statement without a later change maps to itself.
        newest_change = np.where(may_change, numbers, best[:, None]).max(axis=1)
        clearest_change = np.where(changes == clearest, numbers, best[:, None]).max(axis=1)
        groups = np.column_stack([newest_change, clearest_change, best]).tolist()
        return [sorted(set(group), reverse=True) for group in groups]

    async def _read(self, numbers: list[int]) -> None:
        history = self._history
        places = {number: int(self._places[number]) for number in numbers if number not in self._shown}
        rows = await history.reader.read(history.add_questions(list(places.values())))
        parts = {place: cut_statement(row["content"]) for place in places.values() if (row := rows[place])}
        secrets = await history.find_secrets([place for place, part in parts.items() if part])

        texts = self._table.text_number[self._places]
        for number, place in places.items():
            row = rows[place]
            if row is None or not self._is_left[number]:
                self._is_left[number] = False
            elif place in secrets or not parts[place]:
                self._is_left &= texts != texts[number]  # Drop its duplicates too, to save further reads.
            elif (entries := history.logs.find_entries(self._table, place, row["content"])) is not None:
                self._is_left &= ~entries[self._places]
                self._is_left[number] = False
            else:
                self._shown[number] = self._add_question(number, {**row, "content": parts[place]}, rows)
                self._is_left[number] = bool(self._shown[number])

    def _add_question(self, number: int, statement: MessageRow, rows: Rows) -> list[MessageRow]:
        """Add a statement's question if it needs one. If that question can't be shown, drop the statement."""
        previous = self._history.find_question(self._places[number])
        if self._in_first_person[number] or previous == NONE or not self._table.asks[previous]:
            return [statement]

        question = rows[previous]
        asked = cut_question(question["content"]) if question else ""  # "In Porto." is ambiguous on its own.
        return [{**question, "content": asked}, statement] if question and asked else []
