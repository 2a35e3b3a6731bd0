"""Score how likely a sentence is to reveal a secret, using naive Bayes on words and word pairs.

Embeddings blur the sentences of a message together, and barely distinguish "I got into jazz" from "I get in with jazz".
These weights are independent of the model, and are precomputed by `tools.calibrations`.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from functools import cache
from itertools import chain, compress, pairwise
from pathlib import Path

from mnemolog.recall.calibration.examples import read_examples, read_frames

WORDING_FILE = Path(__file__).with_name("secret_wording.json")
_STEM = re.compile(r"([^\W\d_]{1,5})[^\W\d_]*")
"""Captures the first five letters of a word, such as "passw" for "passwords"."""
_SENTENCE_END = re.compile(r"[.!?]\s|\n")
_LEAST_FEATURES = 4
"""Short sentences are padded to this many features, so that a single word can't dominate."""
_SMOOTHING = 2
"""Added to each feature's counts, so that rare features have weights near 0."""


def score_wording(text: str) -> float:
    """Score a text by its most suspicious sentence. Secrets score above 0, and unknown languages score about 0."""
    weights = load_wording()
    scores = [
        math.fsum(weights.get(feature, 0.0) for feature in features) / math.sqrt(max(len(features), _LEAST_FEATURES))
        for features in map(_collect_features, _SENTENCE_END.split(text))
        if features
    ]
    return max(scores, default=0.0)


def fit_wording() -> dict[str, float]:
    """Return each feature's log-likelihood ratio between secrets and other sentences."""
    examples = read_examples()
    secrets = list(compress(examples.texts, examples.flag("secrets")))
    others = list(compress(examples.texts, ~examples.flag("secrets")))
    for language in read_frames():
        secrets += language.secret
        others += [*language.harmless, *language.typed, *language.asides, *language.words]

    in_secrets, in_others = (Counter(chain(*map(_collect_features, texts))) for texts in (secrets, others))
    share = in_secrets.total() / (in_secrets.total() + in_others.total())
    weights = {}
    for feature in sorted(in_secrets | in_others):
        ratio = (in_secrets[feature] / share + _SMOOTHING) / (in_others[feature] / (1 - share) + _SMOOTHING)
        weights[feature] = round(math.log(ratio), 2)
    return weights


@cache
def load_wording() -> dict[str, float]:
    """Return the stored result of `fit_wording`."""
    weights: dict[str, float] = json.loads(WORDING_FILE.read_bytes())
    return weights


def _collect_features(sentence: str) -> set[str]:
    stems = _STEM.findall(sentence.lower())
    return {*stems, *map(" ".join, pairwise(stems))}
