"""The embedders: windows, order, agreement with sentence-transformers, meaning, and offline loading."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest

from mnemolog.projections.embedding.batching import BATCH_TEXTS
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL, folder_of
from mnemolog.projections.embedding.onnx_model import OnnxEmbedder
from mnemolog.projections.embedding.prepared_models import folder_for
from mnemolog.projections.embedding.torch_model import HashingEmbedder, SentenceTransformerEmbedder
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Sequence

    from mnemolog.domain.ports.storage import Embedder

pytestmark = pytest.mark.unit

ROOT = Path(__file__).resolve().parents[4]
SENTENCES = [
    "Trains cross bridges",
    "Clouds block sunlight",
    "Rivers carve valleys",
    "Wolves hunt deer",
    "Engines power ships",
]
WORDS = [
    "the",
    "user",
    "asked",
    "about",
    "billing,",
    "weather",
    "in",
    "Lisbon",
    "and",
    "a",
    "late",
    "train",
    "to",
    "Porto",
]


@pytest.fixture(scope="module")
def minilm(pytorch: None) -> SentenceTransformerEmbedder:
    """Load the default model on PyTorch, once."""
    return SentenceTransformerEmbedder()


@pytest.fixture(scope="module")
def onnx(exported_models: Path) -> OnnxEmbedder:
    """Load its export once."""
    return OnnxEmbedder(folder_for(DEFAULT_MODEL, exported_models))


@pytest.fixture(scope="module")
def integers(exported_models: Path) -> OnnxEmbedder:
    """Load the default model's int8 graph once."""
    return OnnxEmbedder(folder_for(DEFAULT_MODEL, exported_models), integers=True)


@pytest.fixture(params=["minilm", "onnx", "integers", "hashing"])
def embedder(request: pytest.FixtureRequest) -> Embedder:
    """Provide each embedder."""
    if request.param == "hashing":
        return HashingEmbedder()
    return request.getfixturevalue(request.param)  # type: ignore[no-any-return]


@pytest.fixture(params=["minilm", "onnx"])
def real(request: pytest.FixtureRequest) -> Embedder:
    """Provide the default model on PyTorch and on ONNX Runtime."""
    return request.getfixturevalue(request.param)  # type: ignore[no-any-return]


def long_text(words: int, seed: int = 0) -> str:
    """Return a text of about 1.2 tokens per word."""
    return " ".join(np.random.default_rng(seed).choice(WORDS, size=words))


def rows(embedder: Embedder, texts: Sequence[str]) -> np.ndarray[Any, np.dtype[np.float32]]:
    """Embed into one matrix."""
    return np.asarray(embedder.embed(texts), dtype=np.float32)


def test_every_row_is_a_normalised_float32_vector(embedder: Embedder) -> None:
    texts = ["", " ", "\n\t", "!!!", "\U0001f600", "日本語のテキスト", "x", long_text(500), "\x00", "a" * 5_000]
    vectors = embedder.embed(texts)
    assert len(vectors) == len(texts)
    for row in vectors:
        array: Any = row
        assert array.dtype == np.float32
        assert array.shape == (embedder.dimension,)
        assert np.linalg.norm(array) == pytest.approx(1.0, abs=1e-5)


def test_an_empty_batch_gives_an_empty_list(embedder: Embedder) -> None:
    assert list(embedder.embed([])) == []


def test_vectors_are_returned_in_the_order_of_their_texts(embedder: Embedder) -> None:
    """Internally, texts are sorted by length and duplicates are embedded once."""
    texts = ["short", long_text(400), "a little longer than short", "short", long_text(40), "", long_text(400)]
    together = rows(embedder, texts)
    alone = np.concatenate([rows(embedder, [text]) for text in texts])
    assert np.abs(together - alone).max() < 1e-5
    assert (together[0] == together[3]).all()
    assert (together[1] == together[6]).all()


def test_concurrent_threads_get_the_same_vectors(embedder: Embedder) -> None:
    texts = [*SENTENCES, long_text(300), ""]
    wanted = rows(embedder, texts)
    differences: list[float] = []

    def run() -> None:
        differences.extend(float(np.abs(rows(embedder, texts) - wanted).max()) for _ in range(3))

    threads = [threading.Thread(target=run) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(differences) == 6
    assert max(differences) < 1e-5


def test_a_text_that_fits_the_window_gets_the_same_vector_as_in_sentence_transformers(
    minilm: SentenceTransformerEmbedder, real: Embedder
) -> None:
    texts = [*SENTENCES, "", "  padded  ", "Ünïcödé and CAPITALS", *(long_text(n, n) for n in (5, 60, 150, 190))]
    texts.append("word " * 254)  # fills the 256-token window, with the two special tokens
    wanted = minilm._model.encode(texts, normalize_embeddings=True, show_progress_bar=False)
    assert np.abs(rows(real, texts) - wanted).max() < 1e-5


def test_a_batch_larger_than_a_micro_batch_gives_the_same_vectors(
    minilm: SentenceTransformerEmbedder, real: Embedder
) -> None:
    texts = [f"note {n} about {WORDS[n % len(WORDS)]}" for n in range(130)]
    wanted = minilm._model.encode(texts, normalize_embeddings=True, show_progress_bar=False)
    assert np.abs(rows(real, texts) - wanted).max() < 1e-5


def test_a_long_text_is_the_normalised_mean_of_its_windows(real: Embedder) -> None:
    """Windows have 254 tokens and a stride of 222. The expected windows are built by hand."""
    text = "alpha " * 254 + "beta " * 222 + "gamma " * 100
    words = text.split()
    windows = [" ".join(words[start : start + 254]) for start in (0, 222, 444)]
    assert len(windows[-1].split()) == len(words) - 444
    mean = rows(real, windows).mean(axis=0)
    assert np.abs(rows(real, [text])[0] - mean / np.linalg.norm(mean)).max() < 1e-5


def test_the_end_of_a_long_text_affects_its_vector(real: Embedder) -> None:
    start = long_text(400)
    one, other, cut = rows(real, [start + " The cat sleeps. " * 30, start + " Quarterly revenue fell. " * 30, start])
    assert float(one @ other) < 0.99
    assert float(one @ cut) < 0.999


def test_equal_texts_are_embedded_once(minilm: SentenceTransformerEmbedder, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[int] = []
    encode = minilm._encode

    def counting(texts: list[str]) -> Any:
        seen.append(len(texts))
        return encode(texts)

    monkeypatch.setattr(minilm, "_encode", counting)
    assert rows(minilm, ["same", "other"] * 50).shape == (100, 384)
    assert seen == [2]


def test_the_onnx_model_also_embeds_duplicate_texts_only_once(
    onnx: OnnxEmbedder, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[int] = []
    forward = onnx._forward

    def counting(windows: Sequence[Any], lot: int, **options) -> Any:
        seen.append(len(windows))
        return forward(windows, lot, **options)

    monkeypatch.setattr(onnx, "_forward", counting)
    assert rows(onnx, ["same", "other"] * 50).shape == (100, 384)
    assert seen == [2]


def test_a_query_finds_a_related_text_without_a_shared_word(real: Embedder) -> None:
    matrix = rows(real, SENTENCES)
    similarities = matrix @ rows(real, ["Sky illumination"])[0]
    assert SENTENCES[int(similarities.argmax())] == "Clouds block sunlight"
    assert similarities.max() == pytest.approx(0.52, abs=0.01)
    assert np.sort(similarities)[-2] < 0.1


def test_the_model_name_includes_its_revision(real: Embedder) -> None:
    assert real.model == "all-MiniLM-L6-v2@0.1.0"
    assert real.dimension == 384


def test_a_folder_can_be_loaded_as_a_model_and_is_identified_by_its_digest(minilm: SentenceTransformerEmbedder) -> None:
    path = str(folder_of(DEFAULT_MODEL))
    local = SentenceTransformerEmbedder(path, device="cpu")
    name, _, revision = local.model.rpartition("@")
    assert name == path
    assert len(revision) == 12
    assert np.abs(rows(local, SENTENCES) - rows(minilm, SENTENCES)).max() < 1e-5


OFFLINE = """
import os, socket, sys

def refuse(*_, **__):
    raise AssertionError("the network was asked for")

for name in ("HF_HUB_OFFLINE", "TRANSFORMERS_OFFLINE"):
    os.environ.pop(name, None)
socket.socket.connect = socket.socket.connect_ex = socket.getaddrinfo = socket.create_connection = refuse
from mnemolog.projections.embedding.torch_model import SentenceTransformerEmbedder, HashingEmbedder
assert "torch" not in sys.modules and "sentence_transformers" not in sys.modules
HashingEmbedder().embed(["x"])
assert "torch" not in sys.modules
print(len(SentenceTransformerEmbedder().embed(["no network"])[0]))
"""


def test_importing_is_cheap_and_loading_uses_no_network(pytorch: None) -> None:
    """The library is imported only when the first model is loaded."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-c", OFFLINE], capture_output=True, text=True, cwd=ROOT, env=environment, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.strip() == "384"


def test_hashing_is_deterministic_and_reflects_only_spelling() -> None:
    """The vector must be the same in every process and version."""
    hashing = HashingEmbedder()
    one, near, far = rows(hashing, ["user likes dark mode", "The user likes DARK mode!", "quarterly revenue fell"])
    assert float(one @ near) > 0.8
    assert float(one @ far) < 0.5
    assert (hashing.model, hashing.dimension) == ("hashing@1", 64)
    word = rows(hashing, ["cat"])[0]
    assert {int(index) for index in np.flatnonzero(word)} == {20, 28, 38, 46}


@pytest.mark.parametrize("query", ["dark mode preference", "dark mode " * 150], ids=["short", "long"])
def test_a_query_does_not_wait_for_a_long_text(real: Embedder, query: str) -> None:
    """Callers share the model, so a query must be able to overtake a book that is being embedded."""
    ended: list[str] = []
    begun = threading.Event()

    def index() -> None:
        begun.set()
        real.embed([" ".join(f"Chapter {n} tells of rivers and bridges." for n in range(300))])
        ended.append("text")

    def ask() -> None:
        begun.wait()
        real.embed([query])
        ended.append("query")

    threads = [threading.Thread(target=work) for work in (index, ask)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert ended == ["query", "text"]


def test_a_few_short_texts_run_on_one_core(onnx: OnnxEmbedder, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other cores stay free. A larger batch is spread over the cores, and a single text uses all of them."""
    runs: list[tuple[str, int]] = []

    class Watched:
        def __init__(self, name: str, session: Any) -> None:
            self.name, self.session = name, session

        def run(self, names: Any, inputs: Any) -> Any:
            runs.append((self.name, len(inputs["input_ids"])))
            return self.session.run(names, inputs)

    monkeypatch.setattr(onnx, "_serial_session", Watched("one", onnx._serial_session))
    monkeypatch.setattr(onnx, "_parallel_session", Watched("all", onnx._parallel_session))
    texts = [f"text {n + 100} about tea" for n in range(40)]  # Texts of different lengths would not share a batch.
    onnx.embed(texts[:BATCH_TEXTS])
    assert runs == [("one", BATCH_TEXTS)]
    onnx.embed(texts[:1])
    assert runs[1:] == [("all", 1)]
    onnx.embed(texts)
    lots = [size for name, size in runs[2:] if name == "one"]
    assert (len(lots), sum(lots)) == (len(runs) - 2, 40)
    assert max(lots) <= min(BATCH_TEXTS, min(lots) + 2)


def test_an_embedding_error_is_raised_to_the_caller(onnx: OnnxEmbedder, monkeypatch: pytest.MonkeyPatch) -> None:
    inner, calls = onnx._serial_session, iter(range(99))

    class Failing:
        def run(self, names: Any, inputs: Any) -> Any:
            if next(calls) == 1:
                raise MemoryError
            return inner.run(names, inputs)

    monkeypatch.setattr(onnx, "_serial_session", Failing())
    with pytest.raises(MemoryError):
        onnx.embed([f"text number {n}" for n in range(100)])


@pytest.mark.parametrize("count", [17, 32, 64, 100])
def test_stepwise_embedding_spreads_the_work_evenly_over_the_cores(
    count: int, onnx: OnnxEmbedder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other cores keep working while the caller pauses."""
    sizes: list[int] = []
    monkeypatch.setattr(onnx, "_threads", 2)
    session = onnx._serial_session

    class Counting:
        def run(self, names: Any, inputs: Any) -> Any:
            found = session.run(names, inputs)
            sizes.append(len(inputs["input_ids"]))
            return found

    monkeypatch.setattr(onnx, "_serial_session", Counting())
    steps = onnx.encode_in_steps(
        [f"text {n + 100} about tea, a garden and the late train to Porto" for n in range(count)]
    )
    if next(steps, "ended") != "ended":
        until(lambda: sum(sizes) == count)
        assert list(steps) == []
    assert len(sizes) % 2 == 0
    assert max(sizes) - min(sizes) < len(sizes)  # sizes differ only by the remainder
    assert sum(sizes) == count


def test_closing_a_stepwise_embedding_stops_the_remaining_batches(
    onnx: OnnxEmbedder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a stepwise call is abandoned, its helper threads stop after their current batch."""
    ran: list[int] = []
    session = onnx._serial_session

    class Counting:
        def run(self, names: Any, inputs: Any) -> Any:
            ran.append(len(inputs["input_ids"]))
            return session.run(names, inputs)

    monkeypatch.setattr(onnx, "_serial_session", Counting())
    steps = onnx.encode_in_steps([f"text {n} about tea" for n in range(2_000)])
    next(steps)
    steps.close()
    assert sum(ran) < 1_000
    assert len(onnx.embed(["tea"])) == 1


def test_batches_are_still_embedded_after_the_models_files_are_removed(onnx, exported_models, tmp_path):
    link = tmp_path / "model"
    link.symlink_to(folder_for(DEFAULT_MODEL, exported_models))
    loaded = OnnxEmbedder(link, threads=2)
    loaded.embed(SENTENCES[:1])
    assert "_serial_session" not in vars(loaded)
    link.unlink()
    assert np.allclose(loaded.embed(SENTENCES), onnx.embed(SENTENCES), atol=1e-5)
