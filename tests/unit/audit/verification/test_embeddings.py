"""`audit verify --embed` accepts a text's vector in either precision, and no other text's."""

from __future__ import annotations

from types import SimpleNamespace

import numpy as np
import pytest

from mnemolog.audit.verification.embeddings import EmbeddingCheck
from mnemolog.domain.ports.storage import LEAST_COSINE_ACROSS_PRECISIONS, embedded_part
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.providers.embedding_model import defer_other_precision, load_embedder
from mnemolog.settings.settings import Settings

pytestmark = pytest.mark.unit

TEXTS = [
    "The door code of the office in Lisbon is 4821, and it changes every year in March.",
    "The door code of the office in Lisbon is 4812, and it changes every year in March.",
    "Ann prefers dark mode.",
    "no",
]
PRECISIONS = ("int8", "float32")


@pytest.fixture(scope="module")
def vectors(exported_models):
    return {
        precision: np.array(
            load_embedder(Settings(models=str(exported_models), model_precision=precision)).embed(TEXTS)
        )
        for precision in PRECISIONS
    }


@pytest.fixture(scope="module", params=PRECISIONS)
def embedders(request, exported_models):
    settings = Settings(models=str(exported_models), model_precision=request.param)
    embedder = load_embedder(settings)
    return embedder.embed, defer_other_precision(settings, embedder)


def find_wrong(embedders, stored, texts=TEXTS):
    check = EmbeddingCheck(*embedders)
    for number, (vector, text) in enumerate(zip(stored, texts, strict=True)):
        check.add(SimpleNamespace(id=number, vector=list(vector)), text)
    return sorted(check.finish())


def blur(vectors, distance):
    noise = np.random.default_rng(0).normal(size=vectors.shape)
    return vectors + distance * noise / np.linalg.norm(noise, axis=1, keepdims=True)


@pytest.mark.parametrize("precision", PRECISIONS)
def test_swapped_vectors_are_detected_even_for_nearly_identical_texts(embedders, vectors, precision):
    stored = vectors[precision]
    assert stored[0] @ stored[1] > LEAST_COSINE_ACROSS_PRECISIONS
    assert find_wrong(embedders, stored) == []
    assert find_wrong(embedders, stored[[1, 0, 2, 3]]) == [0, 1]
    assert find_wrong(embedders, stored[[0, 1, 3, 2]]) == [2, 3]


def test_rounding_differences_are_tolerated_but_vectors_from_another_model_are_not(embedders, vectors):
    assert find_wrong(embedders, blur(vectors["int8"], 0.1)) == []
    assert find_wrong(embedders, blur(vectors["float32"], 0.3)) == [0, 1, 2, 3]
    assert find_wrong(embedders, HashingEmbedder().embed(TEXTS)) == [0, 1, 2, 3]
    assert find_wrong(embedders, vectors["int8"] * np.nan) == [0, 1, 2, 3]


def test_vectors_must_match_exactly_if_the_model_has_only_one_precision():
    embedder = HashingEmbedder()
    embedders = embedder.embed, defer_other_precision(Settings(model="hashing"), embedder)
    assert find_wrong(embedders, blur(np.array(embedder.embed(TEXTS)), 0.1)) == [0, 1, 2, 3]


def test_only_the_embedded_part_of_a_long_text_is_compared():
    embedder = HashingEmbedder()
    text = "apples and pears " * 500 + "quarterly revenue " * 500
    assert find_wrong([embedder.embed], embedder.embed([embedded_part(text)]), [text]) == []
