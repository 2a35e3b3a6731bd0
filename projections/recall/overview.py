"""Answer a question that looks back and names no subject, such as "What do you know about me?".

No text is more similar to such a question than another, so it gets the person's own messages, newest first.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import chain

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import RankedMessage
from mnemolog.projections.recall.exchanges import find_exchanges
from mnemolog.projections.recall.message_table import Mask, MessageTable
from mnemolog.projections.recall.query import fold_text
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.recall.wording import (
    detect_languages,
    is_request,
    is_small_talk,
    join_words,
    load_vocabulary,
    split_words,
)

_QUESTION_CHARACTERS = 200
_ADDRESS = re.compile(r"^[A-Z][a-z]+, ")
"""The assistant's name, as in "Ella, who am I?"."""
_VERB_WORDS = 2
"""The most unknown words in the gap of "What have you … about me?"."""
_READ_MESSAGES = 1_000

Unit = list[int]
"""The position of a message, or those of a question and its short replies."""


def asks_for_overview(text: str, *, about_talk: bool = True) -> bool:
    """Tell whether a text asks about the person in general or, with `about_talk`, about all earlier talk."""
    if len(text) > _QUESTION_CHARACTERS:
        return False
    words = split_words(_ADDRESS.sub("", text))
    for language in detect_languages(words):
        vocabulary = load_vocabulary(language)
        unknown = [word for run in vocabulary.recalling.split(words) for word in run]
        if len(unknown) > _VERB_WORDS:
            continue
        joined = join_words(words, language)
        match = vocabulary.about_person.search(joined) or (about_talk and vocabulary.about_talk.search(joined))
        if match and set(unknown).issubset((match.groupdict().get("verb") or "").split()):
            return is_request(text) or not is_small_talk(text)
    return False


def list_own_messages(table: MessageTable, among: Mask) -> list[Unit]:
    """Return the person's messages, newest first. Their questions say less about them, so these get fewer places."""
    places = np.flatnonzero(among & ~table.by_assistant)[::-1]
    places = places[np.argsort(-table.time[places], kind="stable")]
    asks = table.asks[places]
    turns = np.where(asks, np.cumsum(asks) * WEIGHTS.statements_per_question, np.cumsum(~asks))
    places = places[np.lexsort((asks, turns))[:_READ_MESSAGES]]
    exchanges = find_exchanges(table, among).keep(np.isin(np.arange(len(table)), places))
    units = {place: unit for unit in map(exchanges.list_places, range(len(exchanges.starts))) for place in unit}
    return [units.get(place, [place]) for place in places.tolist()]


async def collect_overview(
    units: Sequence[Unit], limit: int, read_rows: Callable[[Sequence[int]], Awaitable[Mapping[int, MessageRow | None]]]
) -> list[RankedMessage]:
    """Return the messages of the first `limit` units that may be shown, without copies and small talk."""
    chosen: dict[tuple[str, ...], list[MessageRow]] = {}
    for start in range(0, len(units), 2 * limit):
        page = units[start : start + 2 * limit]
        rows = await read_rows(list(dict.fromkeys(chain(*page))))
        for unit in page:
            shown = list(filter(None, (rows[place] for place in unit)))
            if rows[unit[0]] and _is_telling(shown):
                chosen.setdefault(tuple(f"{row.get('name')} {fold_text(row['content'])}" for row in shown), shown)
        if len(chosen) >= limit:
            break

    return [
        RankedMessage(row, -WEIGHTS.overview_step * rank)
        for rank, shown in enumerate(list(chosen.values())[:limit])
        for row in shown
    ]


def _is_telling(rows: Sequence[MessageRow]) -> bool:
    """Tell whether a unit says something about the person. "Yes" does, after "Are you vegan?"."""
    opening = rows[0]["content"]
    has_person = any(row["role"] != "ASSISTANT" for row in rows)
    if has_person and is_small_talk(opening):  # "How are you?" may get more than "Fine."
        return not all(is_small_talk(row["content"]) for row in rows if row["role"] != "ASSISTANT")
    return has_person and not asks_for_overview(opening)
