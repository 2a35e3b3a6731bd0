"""How near a turn is to small talk."""

import asyncio

import pytest

from mnemolog.projections.embedding.query_batcher import QueryBatcher
from mnemolog.projections.recall.small_talk import SmallTalk
from mnemolog.projections.recall.weights import WEIGHTS

pytestmark = pytest.mark.unit


class Embedder:
    """Texts about taxes point one way, and all others another."""

    dimension = 2

    def __init__(self, model):
        self.model = model
        self.texts = []

    def embed(self, texts):
        self.texts += texts
        return [[1.0, 0.0] if "tax" in text else [0.0, 1.0] for text in texts]


def measure_levels(embedder, *turns):
    async def encode():
        batcher = QueryBatcher(embedder)
        small_talk = SmallTalk(embedder, batcher)
        encodings = await asyncio.gather(*map(batcher.encode, turns))
        return await asyncio.gather(*map(small_talk.add_level, turns, encodings))

    return [encoding.small_talk_level for encoding in asyncio.run(encode())]


def test_neither_a_request_nor_a_question_has_a_level_and_the_phrases_are_embedded_once():
    embedder = Embedder("all-MiniLM-L6-v2@1")
    assert measure_levels(embedder, "I enjoyed our talk", "File my taxes", "Who am I?") == [
        WEIGHTS.small_talk_level,
        0,
        0,
    ]
    assert embedder.texts.count("thank you") == 1


def test_an_unknown_model_is_sent_only_the_turn():
    embedder = Embedder("api:other")
    assert measure_levels(embedder, "I enjoyed our talk") == [0]
    assert embedder.texts == ["I enjoyed our talk"]
