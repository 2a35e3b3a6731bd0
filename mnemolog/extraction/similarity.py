"""Compare sentences without a language model: by their words, and by their meaning if there is an embedding model."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.words.content_words import find_content_words

# Strip the leading "The user" from learned sentences, because it would make them all look similar.
_SUBJECT = re.compile(r"^the user('s)? ", re.IGNORECASE)
# A sentence's mean cosine with these texts is used as its baseline.
_UNRELATED_TEXTS = (
    "What time is it?",
    "Hello, how are you?",
    "Thank you, that is all.",
    "The parcel arrives on Monday.",
)
_STEM_LETTERS = 5
_NEAR_SIMILARITY, _CLOSE_SIMILARITY = 0.25, 0.6  # thresholds for the scores from `measure_similarities`

Embed = Callable[[Sequence[str]], Awaitable[Sequence[Sequence[float]] | None]]
"""Returns a normalised vector for each text, or None if the model is unavailable."""


def find_stems(text: str) -> set[str]:
    """Return the prefixes of a text's content words, so that "allergy" matches "allergic". Numbers stay whole."""
    return {word[:_STEM_LETTERS] if word.isalpha() else word for word in find_content_words(text)}


async def measure_similarities(
    sentences: Sequence[str], texts: Sequence[str], embed: Embed
) -> NDArray[np.float64] | None:
    """Return the similarity of each sentence (rows) to each text (columns), or None without a model.

    Raw cosines vary between models, so they are rescaled to 0 for unrelated texts and 1 for identical ones.
    """
    claims = [_SUBJECT.sub("", text) for text in (*sentences, *_UNRELATED_TEXTS, *texts)]
    vectors = await embed(claims)
    if vectors is None:
        return None

    # There is one row per sentence. The columns are the unrelated texts, followed by `texts`.
    matrix = np.asarray(vectors)
    cosines = matrix[: len(sentences)] @ matrix[len(sentences) :].T
    baseline = cosines[:, : len(_UNRELATED_TEXTS)].mean(axis=1, keepdims=True)
    return np.asarray(
        (cosines[:, len(_UNRELATED_TEXTS) :] - baseline) / np.maximum(1 - baseline, np.finfo(np.float32).eps)
    )


class RelatedPairs(NamedTuple):
    """Pairs of new and old texts with related meanings. `close` is a subset of `near`.

    Near texts might be about the same thing, such as two illnesses. Close texts usually are, such as starting and
    stopping one drug. Texts that start with the same word, ignoring a leading "The user" or "The user's", are never
    close, because "has a degree in physics" and "has a degree in music" only look similar.
    """

    near: set[tuple[str, str]]
    close: set[tuple[str, str]]


async def find_related(offers: Mapping[str, Sequence[str]], embed: Embed) -> RelatedPairs:
    """Compare each new sentence with its old texts.

    Without an embedding model, texts are near if they share a content word, and none are close.
    """
    pairs = [(new, old) for new, old_texts in offers.items() for old in old_texts]
    scores = await _score_pairs([*offers], pairs, embed) if pairs else None
    if scores is None:
        return _relate_by_words(pairs)

    near = {pair for pair, score in scores.items() if score >= _NEAR_SIMILARITY}
    close = {pair for pair in near if scores[pair] >= _CLOSE_SIMILARITY and not _begin_alike(*pair)}
    return RelatedPairs(near, close)


async def _score_pairs(
    new_texts: Sequence[str], pairs: Sequence[tuple[str, str]], embed: Embed
) -> dict[tuple[str, str], float] | None:
    """Return the similarity of each pair, or None without an embedding model. Each text is embedded once."""
    old_texts = list(dict.fromkeys(old for _, old in pairs))
    similarities = await measure_similarities(new_texts, old_texts, embed)
    if similarities is None:
        return None

    rows = {text: row for row, text in enumerate(new_texts)}
    columns = {text: column for column, text in enumerate(old_texts)}
    return {(new, old): similarities[rows[new], columns[old]] for new, old in pairs}


def _relate_by_words(pairs: Sequence[tuple[str, str]]) -> RelatedPairs:
    texts = {text for pair in pairs for text in pair}
    stems = {text: find_stems(text) for text in texts}
    return RelatedPairs(near={(new, old) for new, old in pairs if stems[new] & stems[old]}, close=set())


def _begin_alike(first: str, second: str) -> bool:
    return len({tuple(re.findall(r"\w+", _SUBJECT.sub("", text).casefold())[:1]) for text in (first, second)}) == 1
