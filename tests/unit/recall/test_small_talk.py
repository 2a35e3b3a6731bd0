"""Tests for small talk scoring, and a check that the stored centroids are up to date."""

import json

import numpy as np
import pytest

from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.model_traits import shorten_model_name
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.recall.planning.small_talk import CENTRES_FILE, add_small_talk_level, load_centres
from mnemolog.recall.weights import WEIGHTS
from mnemolog.settings.settings import Settings
from tools.small_talk_centres import MODELS, compute_centres, hash_inputs

pytestmark = pytest.mark.unit
ADVICE = "run `python -m tools.small_talk_centres`"


@pytest.mark.parametrize("model", MODELS)
def test_requests_and_questions_are_not_scored_as_small_talk(model):
    greeting = load_centres(shorten_model_name(model))[0]
    turns = [("I enjoyed our talk", greeting), ("File my taxes", -greeting), ("Who am I?", greeting)]
    levels = [add_small_talk_level(f"{model}@1", text, Encoding(vector)).small_talk_level for text, vector in turns]
    assert levels == [WEIGHTS.small_talk_level, 0, 0]


@pytest.mark.parametrize("text", ["おやつを提案して", "私の仕事は何ですか。", "간식 추천해 줘", "内容是什么"])
def test_a_request_without_a_question_mark_in_japanese_korean_or_chinese_is_not_small_talk(text):
    model = "paraphrase-multilingual-MiniLM-L12-v2"
    assert add_small_talk_level(model, text, Encoding(load_centres(model)[0])).small_talk_level == 0


def test_small_talk_detection_is_disabled_for_custom_models():
    greeting = load_centres("all-MiniLM-L6-v2")[0]
    for model, vector in (("api:other", greeting), ("/models/all-MiniLM-L6-v2", greeting[:100])):
        assert add_small_talk_level(model, "I enjoyed our talk", Encoding(vector)).small_talk_level == 0


def test_the_small_talk_centroids_match_the_current_phrases_and_models():
    stored = {name: entry["inputs"] for name, entry in json.loads(CENTRES_FILE.read_bytes()).items()}
    assert stored == {shorten_model_name(name): hash_inputs(model) for name, model in MODELS.items()}, ADVICE


def test_the_default_model_reproduces_the_stored_centroids(exported_models, tmp_path):
    embedder = load_embedder(Settings(data=tmp_path, models=exported_models, model_precision="float32"))
    stored = load_centres(shorten_model_name(embedder.model))
    assert np.abs(compute_centres(embedder) - stored).max() < 0.001, ADVICE
