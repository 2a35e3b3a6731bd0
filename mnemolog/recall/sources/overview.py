"""Answer a question that looks back and names no subject, such as "What do you know about me?".

No text is more similar to such a question than another, so it gets the user's own messages, newest first.
It does not ask for their passwords, so these stay out. A mere guess at a secret hides nothing here.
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
"""The position of a message, or those of a question and its short replies."""


def _list_own_messages(table: MessageTable, among: Mask) -> list[Unit]:
    """Return the user's messages, newest first. Their questions say less about them, so these get fewer places."""
    places = np.flatnonzero(among & ~table.by_assistant)[::-1]
    places = places[np.argsort(-table.time[places], kind="stable")]
    asks = table.asks[places]

    # Interleave both kinds: the nth question follows the (n * statements_per_question)th of the other messages.
    ranks = np.where(asks, np.cumsum(asks) * WEIGHTS.statements_per_question, np.cumsum(~asks))
    places = places[np.lexsort((asks, ranks))[:_READ_MESSAGES]]

    # A message that belongs to an exchange brings all of it, so a unit may be listed more than once.
    exchanges = find_exchanges(table, among).keep(np.isin(np.arange(len(table)), places))
    units = {place: unit for unit in map(exchanges.list_places, range(len(exchanges.starts))) for place in unit}
    return [units.get(place, [place]) for place in places.tolist()]


async def collect_overview(history: History, among: Mask, limit: int) -> list[RankedMessage]:
    """Return the user's newest `limit` messages or exchanges that may be shown, without copies and small talk."""
    units = _list_own_messages(history.table, among)

    # Units are keyed by their speakers and texts, so that only the newest copy stays. Pages are larger than the limit,
    # because some units are dropped.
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
    """Return the units' messages with falling scores, except for the units that have a credential."""
    hits = []
    for rank, rows in enumerate(units):
        if not any(has_credential(row["content"]) for row in rows):
            hits += [RankedMessage(row, -WEIGHTS.overview_step * rank) for row in rows]
    return hits


def _is_informative(rows: Sequence[MessageRow]) -> bool:
    """Tell whether a unit says something about the user. "Yes" does, after "Are you vegan?"."""
    opening = rows[0]["content"]
    has_person = any(row["role"] != "ASSISTANT" for row in rows)
    if has_person and is_small_talk(opening):  # "How are you?" may get more than "Fine."
        return not all(is_small_talk(row["content"]) for row in rows if row["role"] != "ASSISTANT")
    return has_person and not asks_for_overview(opening)
