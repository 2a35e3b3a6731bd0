"""Measure the default model's single-threaded cost per text, with integers and floats."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from bench.filling import sentences
from bench.rounds import Cost, run_rounds
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.onnx_model import OnnxEmbedder
from mnemolog.projections.embedding.prepared_models import folder_for, prepare
from mnemolog.providers.embedding_model import locate_model_cache

PRECISIONS = ("int8", "float32")
CALLS = {
    "A text of 16 words alone": [[text] for text in sentences(8, seed=1)],
    "The same in a batch, each": [sentences(32, seed=2)],
    "A text of 160 words": [[" ".join(sentences(10, seed=3))]],
}
_ROUNDS = 5


def measure_model(_: Path) -> dict[str, float]:
    """Return the CPU milliseconds per text, by call kind and precision."""
    prepare(DEFAULT_MODEL, locate_model_cache())
    folder = folder_for(DEFAULT_MODEL, locate_model_cache())
    embedders = {name: OnnxEmbedder(folder, threads=1, integers=name == "int8") for name in PRECISIONS}
    figures: dict[str, float] = {}
    for work, calls in CALLS.items():
        turns = {name: partial(_time_calls, embedder, calls) for name, embedder in embedders.items()}
        costs = run_rounds(turns, _ROUNDS, reference="int8")
        figures |= {f"{work}, {name}": cost["cpu"] for name, cost in costs.items()}
    return figures


def _time_calls(embedder: OnnxEmbedder, calls: Sequence[Sequence[str]], _: int) -> Cost:
    start = time.process_time()
    text_count = sum(len(embedder.embed(texts)) for texts in calls)
    return {"cpu": (time.process_time() - start) * 1e3 / text_count}
