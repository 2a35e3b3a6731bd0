"""Fit a model's linear probes and its chance level to the sentences in `examples.toml` and `frames.toml`.

A probe is a ridge regression from a vector to a label, such as "this tells of a diet". Unlike a cosine, its value means
about the same with any model: 0 is no, and 1 is yes. So one set of thresholds serves all models.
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
"""The last probes of a message: does it tell a lasting fact, tell of a change, or give a secret?"""
TOLD_KINDS = slice(LASTING)
"""The first probes of a message: one for each kind of fact, such as diet or home."""
_PENALTY, _SECRET_PENALTY = 1.5, 3.0
"""The ridge penalties, as multiples of the vectors' variance."""
_CHANCE_PERCENTILE = 99.5
_BATCH_TEXTS = 64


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
        """Return how much a turn needs each kind of fact."""
        values: Matrix = np.vecdot(self.turn_probes[:, :-1], np.asarray(vector, np.float32)) + self.turn_probes[:, -1]
        return values


def take_fingerprint(embedder: Embedder) -> Matrix:
    """Return the vector of a fixed query. It shows whether an endpoint still serves the same model under a name."""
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

    # Passing requests and facts about the user serve as pairs of unrelated texts.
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
    """Return a message's token vectors as `match_tokens` sees them: as signs, or as zeros if none is stored."""
    dimension = message.tokens.vectors.shape[1] if message.tokens else len(message.vector)
    # A token has one bit for each dimension, rounded up to whole bytes.
    packed = np.frombuffer(pack_tokens(message.tokens), np.uint8).reshape(-1, -(-dimension // 8))
    if not len(packed):
        return np.zeros((1, dimension), np.float32)
    signs: Matrix = np.unpackbits(packed, axis=1, count=dimension).astype(np.float32) * 2 - 1
    return signs / np.float32(np.sqrt(dimension))


def _fit_fact_probes(texts: Sequence[Matrix], examples: Examples) -> Matrix:
    """Fit the probes `TOLD_KINDS`, `LASTING` and `CHANGE`. Each text is a matrix: its one vector, or its tokens'."""
    is_fact = examples.flag("facts", "changes")
    labels = np.column_stack([examples.kinds & is_fact[:, None], is_fact, examples.flag("changes")])
    return _scale_probes(_fit_ridge(texts, labels), texts, labels)


def _fit_secret_probe(messages: Sequence[Encoding], secrets: Sequence[str]) -> Matrix:
    """Fit the probe for a whole message. `secrets` has each message's sentence with a secret, which may be empty."""
    texts = [np.array([message.vector], np.float32) for message in messages]
    labels = np.array([[bool(secret)] for secret in secrets])
    return _scale_probes(_fit_ridge(texts, labels, _SECRET_PENALTY), texts, labels)


def _fit_secret_token_probe(messages: Sequence[Encoding], secrets: Sequence[str]) -> Matrix:
    """Fit a probe that tells the tokens of a secret's sentence from all others, even in the same message."""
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
    """Scale each probe so that the median text gets 0 without its label, and 1 with it. In place."""
    best = np.array([(vectors @ probes[:, :-1].T).max(axis=0) for vectors in texts])
    for probe, values, has_label in zip(probes, best.T, labels.T, strict=True):
        low, high = np.median(values[~has_label]), np.median(values[has_label])
        probe[-1] = -low
        probe[:] /= (high - low) or 1.0
    return probes


def _fit_ridge(texts: Sequence[Matrix], labels: NDArray[np.bool_], penalty: float = _PENALTY) -> Matrix:
    """Return a probe for each column of labels. Each text has one or more vectors, which share its weight."""
    counts = np.array([len(vectors) for vectors in texts])
    weights = np.repeat(1 / counts, counts)
    vectors = np.vstack(texts)
    centre = np.average(vectors, axis=0, weights=weights)

    # Weighted least squares on centred data, so that the intercept is not penalised.
    inputs = (vectors - centre) * np.sqrt(weights)[:, None]
    targets = np.repeat(labels - labels.mean(axis=0), counts, axis=0) * np.sqrt(weights)[:, None]
    is_dual = len(inputs) < len(centre)  # Both forms give the same result, so solve the smaller one.
    gram = inputs @ inputs.T if is_dual else inputs.T @ inputs
    gram[np.diag_indices_from(gram)] += max(penalty * gram.trace() / len(texts), 1e-6)
    slopes = np.linalg.solve(gram, targets).T @ inputs if is_dual else np.linalg.solve(gram, inputs.T @ targets).T
    return np.column_stack([slopes, labels.mean(axis=0) - slopes @ centre]).astype(np.float32)
