"""Identify messages on a query's subject, even when all of the owner's messages share that subject.

Other signals are relative to the owner's other messages, so they fail on a single-subject log. This one uses the
*chance level*, a cosine that unrelated texts rarely reach.
"""

from __future__ import annotations

from itertools import groupby

import numpy as np

from mnemolog.projections.embedding.encoding import Chance, Encoding
from mnemolog.projections.embedding.model_traits import find_traits
from mnemolog.projections.messages.table import Mask
from mnemolog.projections.messages.vectors import NOT_COMPARED, Cosines
from mnemolog.projections.words.stop_words import is_stop_word
from mnemolog.recall.calibration.fitting import Calibration
from mnemolog.recall.language.lists import ENGLISH
from mnemolog.recall.language.wording import detect_languages, split_words
from mnemolog.recall.weights import WEIGHTS


def add_chance(model: str, calibration: Calibration | None, text: str, encoding: Encoding) -> Encoding:
    """Add the chance level to a query's encoding, using the built-in value if the model has one."""
    if calibration is None or encoding.readable < WEIGHTS.readable:
        return encoding

    levels = find_traits(model).chance
    if levels is None:
        usual, level = calibration.unrelated.tolist()
        return encoding._replace(chance=Chance(usual, level)) if usual < level else encoding

    in_english, in_others = levels
    return encoding._replace(chance=Chance(level=in_english if _is_english(text, encoding) else in_others))


def _is_english(text: str, encoding: Encoding) -> bool:
    """Return whether a text is English. Unsupported languages are detected by how many words the tokenizer splits."""
    if ENGLISH not in detect_languages(split_words(text)):
        return False
    if encoding.tokens is None:
        return True

    words = [(word, len(list(pieces))) for word, pieces in groupby(encoding.tokens.words) if word.isalpha()]
    return 2 * sum(pieces > 1 for _, pieces in words) <= 1 + sum(is_stop_word(word) for word, _ in words)


def flag_main_subject(cosines: Cosines, counted: Mask, chance: Chance) -> Mask:
    """Flag the messages about the query's subject, unless they are only a small share of `counted`."""
    best = cosines.plain[counted].max(initial=0.0)
    least = max(chance.level, chance.usual + WEIGHTS.same_subject * (best - chance.usual))
    on_subject: Mask = counted & (np.where(cosines.plain == NOT_COMPARED, cosines.hidden_mean, cosines.plain) >= least)
    return on_subject if on_subject.sum() >= WEIGHTS.main_subject * counted.sum() else np.zeros_like(counted)
