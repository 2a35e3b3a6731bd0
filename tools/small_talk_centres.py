"""Store the built-in models' small talk centroids: `python -m tools.small_talk_centres`.

Run it after changing the English greetings or thanks, or a built-in model. It downloads the multilingual model.
"""

from __future__ import annotations

import hashlib
import json
import tempfile
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import Embedder
from mnemolog.projections.embedding import model_hub
from mnemolog.projections.embedding.model_traits import shorten_model_name
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.recall.language.lists import ENGLISH
from mnemolog.recall.planning.small_talk import CENTRES_FILE
from mnemolog.settings.settings import Settings

MODELS = {"all-MiniLM-L6-v2": model_hub.ENGLISH, model_hub.MULTILINGUAL.repository: model_hub.MULTILINGUAL}
_PHRASES = [[phrase.replace("_", " ") for phrase in kind.split()] for kind in (ENGLISH.greetings, ENGLISH.thanks)]
_DECIMALS = 4


def hash_inputs(model: model_hub.BuiltinModel) -> str:
    """Hash the inputs to a model's centres, so that a test can detect stale ones without loading the model."""
    return hashlib.sha256(json.dumps([_PHRASES, dict(model.digests)], sort_keys=True).encode()).hexdigest()


def compute_centres(embedder: Embedder) -> NDArray[np.float64]:
    """Return the normalised mean vectors of the greetings and the thanks."""
    sums = np.array([np.sum(embedder.embed(phrases), axis=0) for phrases in _PHRASES], np.float64)
    centres: NDArray[np.float64] = sums / np.linalg.norm(sums, axis=1, keepdims=True)
    return centres


def main() -> None:
    """Write the file, with a line for each model."""
    lines = []
    with tempfile.TemporaryDirectory() as folder:
        for name, model in MODELS.items():
            settings = Settings(data=Path(folder), models=folder, model=name, model_precision="float32")
            embedder = load_embedder(settings)
            entry = {"inputs": hash_inputs(model), "centres": compute_centres(embedder).round(_DECIMALS).tolist()}
            lines.append(f'  "{shorten_model_name(name)}": {json.dumps(entry)}')
    CENTRES_FILE.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")


if __name__ == "__main__":
    main()
