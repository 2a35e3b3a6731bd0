"""Apply a calibration's probes to the stored vectors of messages, to find facts, changes and secrets.

The values are cached in memory, and discarded with the table after an erasure. Each depends only on its message and the
previous one, so cold and warm searches give the same results. Nothing is re-embedded.

A *probe* is a linear classifier (weights followed by an intercept), scaled to give about 0 for no and 1 for yes. Value
arrays have one row per message, with the columns `TOLD_KINDS`, `LASTING`, `CHANGE` and `SECRET`.
"""

from __future__ import annotations

import numpy as np

from mnemolog.projections.messages.table import NONE, PREVIOUS, MessageTable, Places
from mnemolog.projections.messages.token_vectors import match_tokens
from mnemolog.projections.messages.vectors import TableVectors
from mnemolog.recall.calibration.fitting import CHANGE, LASTING, SECRET, TOLD_KINDS, Calibration, Matrix
from mnemolog.recall.history.statement_texts import UNCUT_CHARACTERS, flag_first_person
from mnemolog.recall.weights import WEIGHTS

_PLAIN_BYTES = 100
"""Longer messages are penalised for their length."""
_ENTRY_BYTES = 300
"""The approximate memory used per probed message."""


class Probes:
    """Caches the probe values of a table's messages."""

    def __init__(self, table: MessageTable, vectors: TableVectors) -> None:
        self._table = table
        self._vectors = vectors
        self.values: dict[int, Matrix] = {}
        self.in_first_person: set[int] = set()
        """The probed messages that contain a first-person word such as "I"."""
        self.statements: set[int] = set()
        """The probed messages that appear to state a lasting fact about their author."""

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""
        return _ENTRY_BYTES * len(self.values)

    async def add(self, wanted: list[int], calibration: Calibration) -> None:
        """Probe the `wanted` messages that are embedded but not yet probed.

        The table must be open. Raises Unavailable.
        """
        table = self._table
        places = np.array([place for place in wanted if place not in self.values and table.embedded[place]], np.intp)
        if not len(places):
            return

        # A short reply may be a secret if the question asked for one, so probe the question as well.
        in_first_person = flag_first_person(table, places)
        previous = table.neighbours[PREVIOUS, places]
        is_reply = (previous != NONE) & (table.by_assistant & table.asks & table.embedded)[previous]
        is_reply &= ~in_first_person & (table.length[places] <= WEIGHTS.short_reply_bytes)
        probed = await self._probe(np.append(places, previous[is_reply]), calibration)
        values, questions = np.split(probed, [len(places)])
        values[is_reply, SECRET] = np.fmax(values[is_reply, SECRET], questions[:, SECRET])

        # Long texts are often pasted or fictional, and have more tokens that can match by chance.
        excess = np.maximum(table.length[places] / _PLAIN_BYTES, 1)
        values[:, LASTING] += WEIGHTS.first_person * in_first_person - WEIGHTS.statement_length * np.log(excess)
        values[:, TOLD_KINDS] /= np.sqrt(excess)[:, None]
        values[:, CHANGE] /= np.sqrt(excess)

        # The examples can't cover every fact, so short first-person sentences always count as statements.
        lengths = table.length[places]
        is_plain = in_first_person & ~table.asks[places] & (lengths <= WEIGHTS.short_reply_bytes)
        is_lasting = (values[:, LASTING] >= WEIGHTS.least_lasting) & (in_first_person | (lengths <= UNCUT_CHARACTERS))

        has_vectors = ~np.isnan(values).any(axis=1)
        self.values.update(zip(places[has_vectors].tolist(), values[has_vectors], strict=True))
        self.statements.update(places[has_vectors & (is_plain | is_lasting)].tolist())
        self.in_first_person.update(places[in_first_person].tolist())

    async def _probe(self, places: Places, calibration: Calibration) -> Matrix:
        if len(calibration.token_probes):
            return _discount_secrecy(await self._probe_tokens(places, calibration))

        values = _discount_secrecy(await self._probe_whole(places, calibration.message_probes))
        values[:, SECRET] *= WEIGHTS.whole_secret
        # A fact mentioned in passing barely affects the `LASTING` score, so add the highest score for any kind of fact.
        values[:, LASTING] += WEIGHTS.aside * values[:, TOLD_KINDS].max(axis=1)
        return values

    async def _probe_whole(self, places: Places, probes: Matrix) -> Matrix:
        return await self._vectors.project(places, probes[:, :-1]) + probes[:, -1]

    async def _probe_tokens(self, places: Places, calibration: Calibration) -> Matrix:
        probes = calibration.token_probes
        tokens = await self._vectors.read_tokens(places.tolist())
        values = match_tokens(probes[:, :-1], [tokens.get(place, b"") for place in places.tolist()]) + probes[:, -1]
        values[~self._table.embedded[places]] = np.nan

        # Token scores alone are unreliable: any rare name looks like a password, and ordinary words need context.
        whole = await self._probe_whole(places, calibration.message_probes[[SECRET]])
        values[:, SECRET] = WEIGHTS.whole_secret * whole[:, 0] + WEIGHTS.token_secret * values[:, SECRET]
        return values


def _discount_secrecy(values: Matrix) -> Matrix:
    """Lower the secrecy score of messages that state a fact or change, such as getting house keys. Works in place."""
    values[:, SECRET] -= np.maximum(values[:, [LASTING, CHANGE]], 0) @ WEIGHTS.secret_discounts
    return values
