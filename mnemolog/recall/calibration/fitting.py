"""Fit a model's linear probes and its chance level to the sentences in `examples.toml` and `frames.toml`.

A probe is a ridge regression from a vector to a label, such as "mentions a diet". Unlike a cosine, its value is
comparable across models (0 for no, 1 for yes), so all models can share the same thresholds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from itertools import compress
from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import Embedder, QueryText
from mnemolog.projections.embedding.encoding import Encoding, Tokens, encode
from mnemolog.projections.messages.token_vectors import pack_tokens
from mnemolog.recall.calibration.examples import Examples, fill_frames, read_examples

Matrix = NDArray[np.float32]

LASTING, CHANGE, SECRET = -3, -2, -1
"""Indexes of the probes that detect a lasting fact, a change and a secret."""
TOLD_KINDS = slice(LASTING)
"""The probes for each kind of fact, such as diet or home."""
_PENALTY, _SECRET_PENALTY = 1.5, 3.0
"""The ridge penalties, as multiples of the vectors' variance."""
_CHANCE_PERCENTILE = 99.5
_BATCH_TEXTS = 64


class Calibration(NamedTuple):
    """A model's probes. Each is a row of weights, followed by its intercept."""

    turn_probes: Matrix
    message_probes: Matrix
    token_probes: Matrix
    """Per-token probes, which also detect facts mentioned in passing. Empty without token vectors."""
    unrelated: Matrix
    """The median and 99.5th percentile of the cosine between unrelated texts."""
    fingerprint: Matrix

    def probe_turn(self, vector: Sequence[float]) -> Matrix:
        """Score how relevant each kind of fact is to a turn."""
        values: Matrix = np.vecdot(self.turn_probes[:, :-1], np.asarray(vector, np.float32)) + self.turn_probes[:, -1]
        return values


def take_fingerprint(embedder: Embedder) -> Matrix:
    """Embed a fixed query, to detect when an endpoint serves a different model under the same name."""
    return np.asarray(embedder.embed([QueryText("What should I cook?")])[0], np.float32)


def fit_calibration(embedder: Embedder, on_progress: Callable[[int], None] = lambda _: None) -> Calibration:
    """Embed the examples, as messages and as queries, and fit the probes. Raises the model's errors.

    `on_progress` is called with the number of texts that are left.
    """
    examples, filled = read_examples(), fill_frames()
    texts = [*examples.texts, *filled]
    queries = [QueryText(text) for text in examples.texts]
    all_messages = _encode_in_batches(embedder, texts, lambda left: on_progress(left + len(queries)))
    turns = _encode_in_batches(embedder, queries, on_progress)

    messages = all_messages[: len(examples.texts)]
    message_vectors = np.array([message.vector for message in messages], np.float32)
    turn_vectors = np.array([turn.vector for turn in turns], np.float32)

    # Measure the cosine between unrelated texts by comparing one-off requests with facts about the user.
    cosines = turn_vectors[examples.flag("passing")] @ message_vectors[examples.flag("facts", "events")].T

    # The rows are stacked in the order of `TOLD_KINDS`, `LASTING`, `CHANGE` and `SECRET`.
    secrets = [*np.where(examples.flag("secrets"), examples.texts, ""), *filled.values()]
    fact_probes = _fit_fact_probes(list(message_vectors[:, None]), examples)
    message_probes = np.vstack([fact_probes, _fit_secret_probe(all_messages, secrets)])
    token_probes = np.zeros((0, 0), np.float32)
    if messages[0].tokens is not None:
        fact_probes = _fit_fact_probes([_list_stored_tokens(message) for message in messages], examples)
        token_probes = np.vstack([fact_probes, _fit_secret_token_probe(all_messages, secrets)])

    return Calibration(
        turn_probes=_fit_ridge(list(turn_vectors[:, None]), examples.kinds),
        message_probes=message_probes,
        token_probes=token_probes,
        unrelated=np.percentile(cosines, [50, _CHANCE_PERCENTILE]).astype(np.float32),
        fingerprint=take_fingerprint(embedder),
    )


def _encode_in_batches(embedder: Embedder, texts: Sequence[str], on_progress: Callable[[int], None]) -> list[Encoding]:
    encodings: list[Encoding] = []
    for start in range(0, len(texts), _BATCH_TEXTS):
        on_progress(len(texts) - start)
        encodings += encode(embedder, texts[start : start + _BATCH_TEXTS])
    return encodings


def _list_stored_tokens(message: Encoding) -> Matrix:
    """Return a message's token vectors in their stored form (signs only), or zeros if it has none."""
    dimension = message.tokens.vectors.shape[1] if message.tokens else len(message.vector)
    # A token has one bit for each dimension, rounded up to whole bytes.
    packed = np.frombuffer(pack_tokens(message.tokens), np.uint8).reshape(-1, -(-dimension // 8))
    if not len(packed):
        return np.zeros((1, dimension), np.float32)
    signs: Matrix = np.unpackbits(packed, axis=1, count=dimension).astype(np.float32) * 2 - 1
    return signs / np.float32(np.sqrt(dimension))


def _fit_fact_probes(texts: Sequence[Matrix], examples: Examples) -> Matrix:
    """Fit the `TOLD_KINDS`, `LASTING` and `CHANGE` probes. Each text is a matrix of sentence or token vectors."""
    is_fact = examples.flag("facts", "changes")
    labels = np.column_stack([examples.kinds & is_fact[:, None], is_fact, examples.flag("changes")])
    return _scale_probes(_fit_ridge(texts, labels), texts, labels)


def _fit_secret_probe(messages: Sequence[Encoding], secrets: Sequence[str]) -> Matrix:
    """Fit the whole-message probe for secrets. `secrets` gives each message's secret sentence, or ""."""
    texts = [np.array([message.vector], np.float32) for message in messages]
    labels = np.array([[bool(secret)] for secret in secrets])
    return _scale_probes(_fit_ridge(texts, labels, _SECRET_PENALTY), texts, labels)


def _fit_secret_token_probe(messages: Sequence[Encoding], secrets: Sequence[str]) -> Matrix:
    parts, part_labels = [], []
    for message, secret in zip(messages, secrets, strict=True):
        ids, words, vectors = cast("Tokens", message.tokens)
        is_secret = np.isin([word.lower() for word in words], re.findall(r"\w+", secret.lower()))
        for label in np.unique(is_secret):
            chosen = is_secret == label
            tokens = Tokens(list(compress(ids, chosen)), list(compress(words, chosen)), vectors[chosen])
            parts.append(_list_stored_tokens(message._replace(tokens=tokens)))
            part_labels.append([label])

    probe = _fit_ridge(parts, np.array(part_labels), _SECRET_PENALTY)
    labels = np.array([[bool(secret)] for secret in secrets])
    return _scale_probes(probe, [_list_stored_tokens(message) for message in messages], labels)


def _scale_probes(probes: Matrix, texts: Sequence[Matrix], labels: NDArray[np.bool_]) -> Matrix:
    """Scale the probes in place, so that the median score is 0 for negative examples and 1 for positive ones."""
    best = np.array([(vectors @ probes[:, :-1].T).max(axis=0) for vectors in texts])
    for probe, values, has_label in zip(probes, best.T, labels.T, strict=True):
        low, high = np.median(values[~has_label]), np.median(values[has_label])
        probe[-1] = -low
        probe[:] /= (high - low) or 1.0
    return probes


def _fit_ridge(texts: Sequence[Matrix], labels: NDArray[np.bool_], penalty: float = _PENALTY) -> Matrix:
    """Fit one probe per label column. A text's weight is divided among its vectors."""
    counts = np.array([len(vectors) for vectors in texts])
    weights = np.repeat(1 / counts, counts)
    vectors = np.vstack(texts)
    centre = np.average(vectors, axis=0, weights=weights)

    # Weighted least squares on centred data, so that the intercept is not penalised.
    inputs = (vectors - centre) * np.sqrt(weights)[:, None]
    targets = np.repeat(labels - labels.mean(axis=0), counts, axis=0) * np.sqrt(weights)[:, None]
    is_dual = len(inputs) < len(centre)  # Solve whichever is smaller, the primal or the dual problem.
    gram = inputs @ inputs.T if is_dual else inputs.T @ inputs
    gram[np.diag_indices_from(gram)] += max(penalty * gram.trace() / len(texts), 1e-6)
    slopes = np.linalg.solve(gram, targets).T @ inputs if is_dual else np.linalg.solve(gram, inputs.T @ targets).T
    return np.column_stack([slopes, labels.mean(axis=0) - slopes @ centre]).astype(np.float32)
