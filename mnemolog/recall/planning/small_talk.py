"""Measure how close a turn is to small talk. Unlike `wording`, this is not limited to known phrases.

"I enjoyed our talk" strongly matches every earlier farewell, but none of them is useful. A turn is compared with two
centres: the mean vectors of English greetings and thanks. `tools.small_talk_centres` precomputes these for each
built-in model.
"""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.model_traits import find_traits, shorten_model_name
from mnemolog.recall.language.wording import is_request
from mnemolog.recall.weights import WEIGHTS

CENTRES_FILE = Path(__file__).with_name("small_talk_centres.json")


def add_small_talk_level(model: str, text: str, encoding: Encoding) -> Encoding:
    """Record in a turn's encoding how much it resembles small talk. Only built-in models are supported."""
    scale = find_traits(model).small_talk
    # Skip requests, because questions like "Who am I?" embed very close to greetings.
    if scale is None or is_request(text):
        return encoding
    centres = load_centres(shorten_model_name(model))
    if centres.shape[1] != len(encoding.vector):  # A different model is using a built-in model's name.
        return encoding
    cosine = float(np.vecdot(centres, np.asarray(encoding.vector)).max())
    return encoding._replace(small_talk_level=float(np.interp(cosine, scale, (0.0, WEIGHTS.small_talk_level))))


@cache
def load_centres(model: str) -> NDArray[np.float64]:
    """Return the stored centres of a built-in model, by its short name."""
    return np.array(json.loads(CENTRES_FILE.read_bytes())[model]["centres"])
