"""Answer general questions about the past, such as "What do you know about me?".

Similarity is useless for such questions, so the user's own messages are returned, newest first. Obvious credentials are
excluded, but messages that are only suspected of being secrets are kept.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import RankedMessage
from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.long_texts import process_rows
from mnemolog.projections.words.splitting import fold_text
from mnemolog.recall.history.exchanges import find_exchanges
from mnemolog.recall.history.secrets import has_credential
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.language.wording import is_small_talk
from mnemolog.recall.planning.asks_overview import asks_for_overview
from mnemolog.recall.weights import WEIGHTS

_READ_MESSAGES = 1_000

Unit = list[int]


def _list_own_messages(table: MessageTable, among: Mask) -> list[Unit]:
    """Return the user's messages, newest first. Questions reveal less about the user, so they rank lower."""
    places = np.flatnonzero(among & ~table.by_assistant)[::-1]
    places = places[np.argsort(-table.time[places], kind="stable")]
    asks = table.asks[places]

    # Interleave them, with one question after every `statements_per_question` other messages.
    ranks = np.where(asks, np.cumsum(asks) * WEIGHTS.statements_per_question, np.cumsum(~asks))
    places = places[np.lexsort((asks, ranks))[:_READ_MESSAGES]]

    # Each message expands to its whole exchange, so a unit may be listed more than once.
    exchanges = find_exchanges(table, among).keep(np.isin(np.arange(len(table)), places))
    units = {place: unit for unit in map(exchanges.list_places, range(len(exchanges.starts))) for place in unit}
    return [units.get(place, [place]) for place in places.tolist()]


async def collect_overview(history: History, among: Mask, limit: int) -> list[RankedMessage]:
    """Return the user's most recent messages, skipping duplicates, small talk and hidden messages."""
    units = _list_own_messages(history.table, among)

    # Key units by speaker and text to keep only the newest copy. Read extra units, because some are dropped.
    chosen: dict[tuple[str, ...], list[MessageRow]] = {}
    for start in range(0, len(units), 2 * limit):
        page = units[start : start + 2 * limit]
        rows = await history.reader.read(list(dict.fromkeys(chain(*page))))
        for unit in page:
            shown = list(filter(None, (rows[place] for place in unit)))
            if rows[unit[0]] and _is_informative(shown):
                chosen.setdefault(tuple(f"{row.get('name')} {fold_text(row['content'])}" for row in shown), shown)
        if len(chosen) >= limit:
            break

    newest = list(chosen.values())[:limit]
    return await process_rows(chain(*newest), lambda: _list_hits(newest))


def _list_hits(units: Sequence[Sequence[MessageRow]]) -> list[RankedMessage]:
    hits = []
    for rank, rows in enumerate(units):
        if not any(has_credential(row["content"]) for row in rows):
            hits += [RankedMessage(row, -WEIGHTS.overview_step * rank) for row in rows]
    return hits


def _is_informative(rows: Sequence[MessageRow]) -> bool:
    """Return whether a unit says something about the user, such as "Yes" in reply to "Are you vegan?"."""
    opening = rows[0]["content"]
    has_person = any(row["role"] != "ASSISTANT" for row in rows)
    if has_person and is_small_talk(opening):  # The reply to "How are you?" may be informative.
        return not all(is_small_talk(row["content"]) for row in rows if row["role"] != "ASSISTANT")
    return has_person and not asks_for_overview(opening)
