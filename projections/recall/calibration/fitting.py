"""Fit a model's linear probes and its chance level to the sentences in `examples.toml`.

A probe is a ridge regression from a vector to a label, such as "this tells of a diet". Unlike a cosine, its value means
about the same with any model: 0 is no, and 1 is yes. So one set of thresholds serves all models.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import Embedder, QueryText
from mnemolog.projections.embedding.encoding import Encoding, encode
from mnemolog.projections.recall.token_vectors import pack_tokens

Matrix = NDArray[np.float32]

EXAMPLES_FILE = Path(__file__).with_name("examples.toml")
LASTING, SECRET, CHANGE = -3, -2, -1
"""The last probes of a message: does it tell a lasting fact, give a secret, or tell of a change?"""
PERSONAL, SMALL_TALK = -2, -1
"""The last probes of a turn: does its answer depend on who asks, and is it small talk?"""
TOLD_KINDS, NEEDED_KINDS = slice(LASTING), slice(PERSONAL)
"""The first probes of both: one for each kind of fact, such as diet or home."""
_PENALTY = 1.5
"""The ridge penalty, as a multiple of the vectors' variance."""
_CHANCE_PERCENTILE = 99.5


class Calibration(NamedTuple):
    """A model's probes. Each is a row of weights, followed by its intercept."""

    turn_probes: Matrix
    message_probes: Matrix
    token_probes: Matrix
    """Probes for a message's best token, which also find an aside. Empty if the model has no token vectors."""
    unrelated: Matrix
    """The usual cosine of unrelated texts, and one that they seldom reach."""
    fingerprint: Matrix
    """The result of `take_fingerprint`."""

    def probe_turn(self, vector: Sequence[float]) -> Matrix:
        """Return the value of each probe for a turn."""
        values: Matrix = np.vecdot(self.turn_probes[:, :-1], np.asarray(vector, np.float32)) + self.turn_probes[:, -1]
        return values


class _Examples(NamedTuple):
    """The sentences, with the section of each, and a mask of its kind."""

    texts: list[str]
    sections: NDArray[np.str_]
    kinds: NDArray[np.bool_]

    def mark(self, *sections: str) -> NDArray[np.bool_]:
        return np.isin(self.sections, sections)


def take_fingerprint(embedder: Embedder) -> Matrix:
    """Return the vector of a fixed query. It shows whether an endpoint still serves the same model under a name."""
    return np.asarray(embedder.embed([QueryText("What should I cook?")])[0], np.float32)


def fit_calibration(embedder: Embedder) -> Calibration:
    """Embed the examples, as messages and as queries, and fit the probes. Raises the model's errors."""
    examples = _read_examples()
    messages = encode(embedder, examples.texts)
    message_vectors = np.array([message.vector for message in messages], np.float32)
    turn_vectors = np.array(embedder.embed([QueryText(text) for text in examples.texts]), np.float32)

    is_personal = examples.mark("facts", "changes", "requests", "events")
    turn_labels = np.column_stack([examples.kinds, is_personal, examples.mark("small_talk")])
    cosines = turn_vectors[examples.mark("passing")] @ message_vectors[examples.mark("facts", "events")].T

    token_probes = np.zeros((0, 0), np.float32)
    if messages[0].tokens is not None:
        token_probes = _fit_message_probes([_list_stored_tokens(message) for message in messages], examples)
    return Calibration(
        turn_probes=_fit_ridge(list(turn_vectors[:, None]), turn_labels),
        message_probes=_fit_message_probes(list(message_vectors[:, None]), examples),
        token_probes=token_probes,
        unrelated=np.percentile(cosines, [50, _CHANCE_PERCENTILE]).astype(np.float32),
        fingerprint=take_fingerprint(embedder),
    )


def _read_examples() -> _Examples:
    sections = tomllib.loads(EXAMPLES_FILE.read_text(encoding="utf-8"))
    kinds = sections.pop("kinds")
    rows = [
        (text.strip(), section, kind)
        for kind, group in {"": sections, **kinds}.items()
        for section, texts in group.items()
        for text in re.split(r"[|\n]", texts.strip())
    ]
    texts, section_names, kind_names = zip(*rows, strict=True)
    return _Examples(list(texts), np.array(section_names), np.array(kind_names)[:, None] == np.array(list(kinds)))


def _list_stored_tokens(message: Encoding) -> Matrix:
    """Return a message's token vectors as `match_tokens` sees them: as signs, or as zeros if none is stored."""
    dimension = message.tokens.vectors.shape[1] if message.tokens else len(message.vector)
    packed = np.frombuffer(pack_tokens(message.tokens), np.uint8).reshape(-1, -(-dimension // 8))
    if not len(packed):
        return np.zeros((1, dimension), np.float32)
    signs: Matrix = np.unpackbits(packed, axis=1, count=dimension).astype(np.float32) * 2 - 1
    return signs / np.float32(np.sqrt(dimension))


def _fit_message_probes(texts: Sequence[Matrix], examples: _Examples) -> Matrix:
    """Fit the probes of messages. Scale each so that the median example gets 0 without its label, and 1 with it."""
    is_fact = examples.mark("facts", "changes")
    labels = np.column_stack(
        [examples.kinds & is_fact[:, None], is_fact, examples.mark("secrets"), examples.mark("changes")]
    )
    probes = _fit_ridge(texts, labels)

    best = np.array([(vectors @ probes[:, :-1].T).max(axis=0) for vectors in texts])
    for probe, values, has_label in zip(probes, best.T, labels.T, strict=True):
        low, high = np.median(values[~has_label]), np.median(values[has_label])
        probe[-1] = -low
        probe[:] /= (high - low) or 1.0
    return probes


def _fit_ridge(texts: Sequence[Matrix], labels: NDArray[np.bool_]) -> Matrix:
    """Return a probe for each column of labels. Each text has one or more vectors, which share its weight."""
    counts = np.array([len(vectors) for vectors in texts])
    weights = np.repeat(1 / counts, counts)
    vectors = np.vstack(texts)
    centre = np.average(vectors, axis=0, weights=weights)

    inputs = (vectors - centre) * np.sqrt(weights)[:, None]
    targets = np.repeat(labels - labels.mean(axis=0), counts, axis=0) * np.sqrt(weights)[:, None]
    gram = inputs @ inputs.T  # The dual form costs the same for a model with thousands of dimensions.
    gram[np.diag_indices_from(gram)] += max(_PENALTY * gram.trace() / len(texts), 1e-6)
    slopes = np.linalg.solve(gram, targets).T @ inputs
    return np.column_stack([slopes, labels.mean(axis=0) - slopes @ centre]).astype(np.float32)
