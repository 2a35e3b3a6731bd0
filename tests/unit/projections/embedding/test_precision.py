"""The built-in models in int8: close to float32, independent of the batch, and chosen once per machine."""

from __future__ import annotations

import json
import logging
import os
import shutil

import numpy as np
import pytest

from mnemolog import Memory
from mnemolog.domain.ports.storage import LEAST_COSINE_ACROSS_PRECISIONS
from mnemolog.projections.embedding import integer_graph, precision
from mnemolog.projections.embedding.encoding import encode
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.onnx_model import INTEGER_GRAPH, MANIFEST, OnnxEmbedder, UnusableModelError
from mnemolog.projections.embedding.prepared_models import folder_for, load
from mnemolog.projections.embedding.torch_export import samples
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.settings import Settings

pytestmark = pytest.mark.unit

TEXTS = [*samples(20), "no", "...", "-" * 80, "word " * 300]


@pytest.fixture(scope="module")
def integers(exported_models):
    embedder = load(DEFAULT_MODEL, exported_models, "int8")
    assert embedder.integers
    return embedder


@pytest.fixture
def folder(exported_models, tmp_path):
    """Return the default model in float32 only, as earlier versions prepared it."""
    ignored = shutil.ignore_patterns(INTEGER_GRAPH, "trial-*")
    return shutil.copytree(
        folder_for(DEFAULT_MODEL, exported_models), folder_for(DEFAULT_MODEL, tmp_path), ignore=ignored
    )


@pytest.fixture
def speedups(monkeypatch):
    """Return a list of fake speedups, one per trial. An unexpected trial fails the test."""
    results = []
    monkeypatch.setattr(precision, "_measure_speedup", lambda *_: results.pop())
    return results


def runs_in_integers(folder, setting="auto"):
    return load_embedder(Settings(models=str(folder.parent), model_precision=setting)).integers


def test_int8_vectors_are_close_to_float32_vectors(integers, exported_models):
    floats = load(DEFAULT_MODEL, exported_models, "float32")
    assert (floats.integers, floats.model) == (False, integers.model)
    cosines = []
    for rounded, exact in zip(encode(integers, TEXTS), encode(floats, TEXTS), strict=True):
        cosines.append(rounded.vector @ exact.vector)
        assert rounded.tokens.words == exact.tokens.words
        error = np.linalg.norm(rounded.tokens.vectors - exact.tokens.vectors)
        assert error <= 0.25 * np.linalg.norm(exact.tokens.vectors)
    assert min(cosines) > LEAST_COSINE_ACROSS_PRECISIONS
    assert 0.993 < np.mean(cosines) < 0.9999


def test_a_vector_does_not_depend_on_the_other_texts_in_its_batch(integers):
    alone = [vector for text in TEXTS for vector in integers.embed([text])]
    assert np.array_equal(integers.embed(TEXTS), alone)


def test_int8_weights_cannot_overflow_a_sixteen_bit_accumulator(integers, exported_models):
    """Processors without VNNI add two products of a byte and a weight in sixteen bits."""
    graph = integer_graph.onnx.load(
        folder_for(DEFAULT_MODEL, exported_models) / INTEGER_GRAPH, load_external_data=False
    ).graph
    weights = [integer_graph.numpy_helper.to_array(one) for one in graph.initializer if one.name.endswith("integers")]
    assert len(weights) == 24
    assert max(2 * 255 * int(np.abs(matrix).max()) for matrix in weights) < 2**15


def test_the_files_of_an_earlier_version_are_left_unchanged(folder, speedups):
    before = {path: path.stat().st_mtime_ns for path in folder.iterdir()}
    speedups.append(2.0)
    assert runs_in_integers(folder)
    assert {path: path.stat().st_mtime_ns for path in before} == before


@pytest.mark.parametrize("speedup", [0.9, 1.5])
def test_the_faster_precision_is_chosen_once_and_a_setting_overrides_it(folder, speedups, speedup):
    speedups.append(speedup)
    assert runs_in_integers(folder) == runs_in_integers(folder) == (speedup > 1)
    assert runs_in_integers(folder, "int8")
    assert not runs_in_integers(folder, "float32")


def test_precision_is_chosen_separately_for_each_processor(folder, speedups, monkeypatch):
    speedups += [2.0, 0.5]
    for name in ("slow", "fast", "slow", "fast"):
        monkeypatch.setattr(precision, "name_processor", lambda name=name: name)
        assert runs_in_integers(folder) == (name == "fast")


def test_the_speed_trial_measures_cpu_time_and_not_waiting(monkeypatch):
    class Embedder:
        def __init__(self, sums, pause):
            self.sums, self.pause = sums, pause

        def embed(self, _):
            sum(range(self.sums))
            precision.time.sleep(self.pause)

    monkeypatch.setattr(precision, "_TIMED_ROUNDS", 1)
    assert precision._measure_speedup(Embedder(1_000_000, 0), Embedder(1, 0.03)) > 1


def test_int8_weights_that_fail_the_check_are_not_used_even_on_request(folder, speedups, monkeypatch, caplog):
    monkeypatch.setattr(integer_graph, "_LARGEST_WEIGHT", 7)
    with caplog.at_level(logging.WARNING):
        assert not runs_in_integers(folder, "int8")
    assert "runs in float32" in caplog.text
    assert "differs from the original" in caplog.text
    monkeypatch.setattr(precision, "_try_integers", lambda _: pytest.fail("the failure is remembered"))
    assert not runs_in_integers(folder)


@pytest.mark.parametrize("pattern", [INTEGER_GRAPH, "trial-*"])
def test_a_damaged_model_file_is_regenerated(folder, speedups, pattern):
    speedups += [2.0, 2.0]
    assert runs_in_integers(folder)
    (file,) = folder.glob(pattern)
    whole = file.read_bytes()
    os.truncate(file, len(whole) // 2)
    assert runs_in_integers(folder)
    assert file.read_bytes() == whole


def test_the_int8_check_detects_a_different_model(folder, speedups):
    """The expected vectors are moved as far as a mild fine-tuning would move them, to a cosine of 0.96."""
    speedups.append(2.0)
    assert runs_in_integers(folder)
    manifest = json.loads((folder / MANIFEST).read_bytes())
    for text, vector in manifest["proof"].items():
        moved = vector + 0.3 * np.roll(vector, 1)
        manifest["proof"][text] = (moved / np.linalg.norm(moved)).tolist()
    (folder / MANIFEST).write_text(json.dumps(manifest))
    with pytest.raises(UnusableModelError, match="differs from the original"):
        OnnxEmbedder(folder, integers=True)
    with pytest.raises(UnusableModelError, match="differs from the original"):
        load(DEFAULT_MODEL, folder.parent)


def test_a_read_only_folder_uses_int8_if_it_has_the_int8_graph(
    folder, integers, exported_models, speedups, monkeypatch
):
    """A container image is built on one processor and runs on others."""
    monkeypatch.setattr(precision.os, "access", lambda *_: False)
    assert not runs_in_integers(folder)
    shutil.copy(folder_for(DEFAULT_MODEL, exported_models) / INTEGER_GRAPH, folder)
    assert runs_in_integers(folder)
    assert not list(folder.glob("trial-*"))


def test_a_text_stored_in_float32_matches_itself_in_int8(exported_models, tmp_path):
    """Programs detect duplicates with a similarity threshold near 1."""
    text = "Ann prefers dark mode."
    for setting in ("float32", "int8"):
        settings = {"models": str(exported_models), "model_precision": setting}
        with Memory(tmp_path / "memory", model=DEFAULT_MODEL, settings=settings) as memory:
            if setting == "float32":
                memory.add_many([{"text": text}, {"text": "Ann prefers the dark mode."}], user="ann")
            memory.wait_indexed(user="ann")
            for options in ({}, {"mode": "meaning"}):
                assert [hit.text for hit in memory.search(text, user="ann", threshold=1, **options)] == [text]
