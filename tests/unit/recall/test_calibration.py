"""A custom model is calibrated once, after which recall works as for a built-in model."""

import asyncio
from contextlib import ExitStack
from functools import cache

import numpy as np
import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.values.errors import Unready
from mnemolog.domain.values.ids import make_id, slot_of
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.recall.calibration import calibrator
from mnemolog.recall.calibration.calibrator import Calibrator, locate_shipped, read_calibration
from mnemolog.recall.calibration.secret_wording import fit_wording, load_wording, score_wording
from mnemolog.settings.settings import Settings
from tests.support import message_histories, qdrants
from tests.support.message_histories import ANN, History
from tools.small_talk_centres import MODELS

pytestmark = pytest.mark.unit


class Endpoint(HashingEmbedder):
    """An endpoint that counts texts, can simulate outages, and can serve a different model under the same name."""

    model = "api:any"
    count, sign, is_away = 0, 1, False

    def embed(self, texts):
        if self.is_away:
            raise Unready
        self.count += len(texts)
        return self.sign * np.array(super().embed(texts))


@pytest.fixture(scope="module")
def narrow_model(exported_models, tmp_path_factory):
    """Return a semantic model without token vectors, whose similarities are all above 0.7, like E5."""
    real = load_embedder(Settings(data=tmp_path_factory.mktemp("data"), models=exported_models))
    embed_one = cache(lambda text: np.append(real.embed([text])[0], 3**0.5) / 2)

    class Narrow:
        model, dimension = "api:narrow", real.dimension + 1

        def embed(self, texts):
            return [embed_one(str(text)) for text in texts]

    return Narrow


@pytest.mark.parametrize("model", MODELS)
def test_the_shipped_calibrations_match_the_current_examples(model):
    assert read_calibration(locate_shipped(model)), "run `python -m tools.calibrations`"


def test_the_shipped_wording_classifier_matches_the_current_examples():
    assert load_wording() == fit_wording(), "run `python -m tools.calibrations`"


def test_surrounding_sentences_do_not_lower_the_score_of_a_secret():
    secret, fact = "I log in with jazz.", "I grew up with jazz."
    assert score_wording(f"{fact} {secret} {fact}") == score_wording(secret) > score_wording("") > score_wording(fact)


@pytest.mark.parametrize("kind", ["attached", "local", "server"])
def test_a_custom_model_recalls_statements_and_the_newest_log_entry(narrow_model, kind, tmp_path, monkeypatch):
    monkeypatch.setattr(message_histories, "Model", narrow_model)
    entries = [f"Weekly check-in: my weight is {60 + n} kg and I ran {n % 7} km." for n in range(30)]
    with asyncio.Runner() as runner, ExitStack() as stack:
        history = History(runner.run, kind)
        if kind != "attached":
            history.index = qdrants.vectors(kind, narrow_model.model, narrow_model.dimension)
            stack.callback(lambda: runner.run(history.index.close()))
        history.restart(locate_models=lambda: tmp_path)
        for text in ("I'm vegan.", "our garage opens with 7719", "Explain how tides work", *entries):
            history.say(text, id=make_id(0, slot_of(*ANN), b"", history.offset))

        assert entries[-1] in history.find("What is my weight?", for_prompt=True, limit=4)
        question = MessageQuestion("Give me a recipe for tonight", for_prompt=True, statements=10)
        hits = runner.run(history.search.find_messages(ANN, question)).hits
        assert [hit.message["content"] for hit in hits if hit.source == "statement"] == ["I'm vegan."]


def test_a_calibration_is_cached_until_its_file_is_damaged_or_its_model_replaced(tmp_path):
    model = Endpoint()

    def is_fitted():
        model.count = 0
        assert asyncio.run(Calibrator(model, lambda: tmp_path, wait=60).get())
        return model.count > 1

    assert [is_fitted(), is_fitted()] == [True, False]
    (path,) = tmp_path.iterdir()
    path.write_bytes(path.read_bytes()[:1_000])
    assert [is_fitted(), is_fitted()] == [True, False]
    model.sign = -1
    assert [is_fitted(), is_fitted()] == [True, False]


def test_a_calibration_reports_its_progress_so_that_waiting_does_not_time_out(tmp_path):
    reports = []

    class Watched(Endpoint):
        def embed(self, texts):
            reports.append(asyncio.run(source.wait(0)))
            return super().embed(texts)

    source = Calibrator(Watched(), lambda: tmp_path, wait=60)
    assert asyncio.run(source.get())
    assert reports == sorted(reports, reverse=True)
    assert len(set(reports)) > 20
    assert min(reports) > asyncio.run(source.wait(0)) == 0


def test_a_failed_calibration_is_logged_and_retried(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(calibrator, "_RETRY_SECONDS", 0)
    model = Endpoint()
    source = Calibrator(model, lambda: tmp_path, wait=60)

    model.is_away = True
    assert asyncio.run(source.get()) is None
    assert "could not be calibrated" in caplog.text
    model.is_away = False
    assert asyncio.run(source.get())
