"""Keep a secret out of a prompt that it matches only by chance.

One good match admits many weak ones, so "How do I move a wardrobe?" could bring the code of a safe.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from mnemolog.domain.ports.search import RankedMessage
from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.history.secrets import SHORT_CHARACTERS
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.ranking.scoring import MessageRanking
from mnemolog.recall.weights import WEIGHTS


async def drop_stray_secrets(
    hits: Sequence[RankedMessage], ranking: MessageRanking, history: History
) -> list[RankedMessage]:
    """Return the hits without the short secrets that match neither by meaning nor by words, and answer no match."""
    question, topic, encoding, _, words, _, in_period = ranking.query
    cosines = ranking.cosines
    is_judged = question.for_prompt and question.threshold is None and not (topic.wants_answer or question.sparing)
    if not is_judged or not cosines or not encoding or math.isinf(encoding.chance.level):
        return list(hits)

    places = history.reader.places
    is_match = (cosines.plain >= encoding.chance.level) | (words >= WEIGHTS.secret_words) | (in_period & topic.selects)
    matches = [hit.message for hit in hits if is_match[places[hit.message["id"]]]]
    replies = {(row["group"], row["number"] + 1) for row in matches if has_question(row["content"])}

    strays = []
    for hit in hits:
        row = hit.message
        place = places[row["id"]]
        is_wanted = is_match[place] or (row["group"], row["number"]) in replies
        is_short = row["role"] == "USER" and len(row["content"]) <= SHORT_CHARACTERS
        if is_short and not is_wanted:
            strays.append(place)

    secrecy = await history.rate_secrecy(strays)
    return [hit for hit in hits if secrecy.get(places[hit.message["id"]], 0.0) < WEIGHTS.stray_secret]
