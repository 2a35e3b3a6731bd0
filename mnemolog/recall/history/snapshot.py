"""A snapshot of an owner's messages for one search. Sources use it to read rows and check them for secrets.

A *place* is a message's index in the table. *Secrecy* is how likely a text is to reveal a secret, based on its wording
and a *probe* (a linear classifier on its vector). The table is *open* inside `MessageIndex.open_table`. That lock is
not reentrant, and rating secrecy may acquire it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import copy

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.messages.table import NONE, PREVIOUS, MessageTable
from mnemolog.projections.words.long_texts import process_text
from mnemolog.recall.calibration.fitting import SECRET, TOLD_KINDS, Calibration
from mnemolog.recall.history.index import MessageIndex
from mnemolog.recall.history.reader import HitReader
from mnemolog.recall.history.secrets import asks_for_secret, rate_secrecy
from mnemolog.recall.weights import WEIGHTS


class History:
    """A snapshot that is unaffected by later changes to the index. Create it while the table is open."""

    def __init__(
        self, index: MessageIndex, table: MessageTable, reader: HitReader, calibration: Calibration | None
    ) -> None:
        self.table = copy(table)  # A shallow copy is enough, because extending a table replaces its arrays.
        self.table.texts = copy(table.texts)
        self.reader = reader
        self.calibration = calibration
        self.vectors = index.vectors
        self.probes = index.probes
        self.logs = index.logs
        self._secrecy = index.secrecy
        self._index = index

    def find_question(self, place: int) -> int:
        """Return the position of the assistant message that a short user message replies to, or NONE."""
        table = self.table
        if table.length[place] > WEIGHTS.short_reply_bytes or table.by_assistant[place]:
            return NONE
        previous = int(table.neighbours[PREVIOUS, place])
        return previous if table.by_assistant[previous] else NONE

    def add_questions(self, places: Sequence[int]) -> list[int]:
        """Return these positions, followed by the positions of any questions that they answer."""
        return [*places, *(question for question in map(self.find_question, places) if question != NONE)]

    async def find_secrets(self, places: Sequence[int]) -> dict[int, float]:
        """Find the messages that may contain secrets, and return their secrecy scores. The table must not be open.

        These are only recalled on request. They include user messages that can't be probed yet, and replies to a
        request for a secret.
        """
        rows = await self.reader.read(self.add_questions(places))
        secrets = {}
        for place, secrecy in (await self.rate_secrecy(places)).items():
            question = rows.get(self.find_question(place))
            if secrecy >= WEIGHTS.secret or self._lacks_probe(place) or self._is_asked_secret(place, question):
                secrets[place] = secrecy
        return secrets

    async def rate_secrecy(self, places: Sequence[int]) -> dict[int, float]:
        """Return a secrecy score for each visible message. The table must not be open."""
        rows = await self.reader.read(places)
        shown = {place: row for place in places if (row := rows[place])}
        ratings = {place: self._secrecy[place] for place in shown if place in self._secrecy}
        unrated = {place: row for place, row in shown.items() if place not in ratings}
        return ratings | await self._rate_rows(unrated) if unrated else ratings

    async def _rate_rows(self, rows: dict[int, MessageRow]) -> dict[int, float]:
        """Rate messages by their probes and wording. Ratings are not cached if the probe was missing."""
        unprobed = list(filter(self._lacks_probe, rows))
        if unprobed and self.calibration:
            with suppress(Unavailable):
                async with self._index.open_table(refresh=False):
                    await self.probes.add(unprobed, self.calibration)

        probed = {place: float(self.probes.values[place][SECRET]) for place in rows if place in self.probes.values}
        cacheable = [place for place in rows if not self._lacks_probe(place)]
        ratings = await process_text(
            sum(len(row["content"]) for row in rows.values()),
            lambda: {place: rate_secrecy(row["content"], probed.get(place)) for place, row in rows.items()},
        )
        self._secrecy.update((place, ratings[place]) for place in cacheable)
        return ratings

    def _lacks_probe(self, place: int) -> bool:
        """Return whether a user message still needs probing. Assistant messages are rated by wording alone."""
        return place not in self.probes.values and not self.table.by_assistant[place]

    def _is_asked_secret(self, place: int, question: MessageRow | None) -> bool:
        """Return whether a reply such as "I think it's tulip" answers a request for a secret."""
        if question is None:
            return False
        has_sure_kind = self.probes.values[place][TOLD_KINDS].max() >= WEIGHTS.sure_kind
        return asks_for_secret(question["content"], gets_fact=has_sure_kind and place in self.probes.in_first_person)
