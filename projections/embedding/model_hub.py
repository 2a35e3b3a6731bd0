"""Locate the built-in models' files on the Hugging Face hub and in the local hub cache.

1. Only `download` uses the network. For the default model, only `mnemolog models get` calls it.
2. Downloads use the hub's client, so `HF_HOME`, `HF_ENDPOINT` and proxy settings apply.
3. The files are not verified here. `model_files` checks their digests.
"""

from __future__ import annotations

import logging
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mnemolog.domain.values.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

REPOSITORY = "sentence-transformers/all-MiniLM-L6-v2"
REVISIONS = ("1110a243fdf4706b3f48f1d95db1a4f5529b4d41", "main")
"""The revisions to try, in order. "main" is a fallback for mirrors that do not serve the pinned commit."""
_FILES = ["*.json", "vocab.txt", "model.safetensors"]
_TIMEOUT_SECONDS = 30
_RETRY_DELAYS_SECONDS = (2, 5)
"""The backoff delays between retries of a failed download."""


@dataclass(frozen=True, slots=True)
class BuiltinModel:
    """A model that is prepared from its weights, without PyTorch. `window` is in tokens."""

    repository: str
    revisions: tuple[str, str]
    digests: Mapping[str, str]
    window: int


ENGLISH = BuiltinModel(
    REPOSITORY,
    REVISIONS,
    {
        "model.safetensors": "53aa51172d142c89d9012cce15ae4d6cc0ca6895895114379cacb4fab128d9db",
        "tokenizer.json": "be50c3628f2bf5bb5e3a7f17b1f74611b2561a3a27eeab05e5aa30f411572037",
    },
    window=256,
)
MULTILINGUAL = BuiltinModel(
    "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2",
    ("e8f8c211226b894fcb81acc59f3b34ba3efd5f42", "main"),
    {
        "model.safetensors": "eaa086f0ffee582aeb45b36e34cdd1fe2d6de2bef61f8a559a1bbc9bd955917b",
        "tokenizer.json": "2c3387be76557bd40970cec13153b3bbf80407865484b209e655e5e4729076b8",
    },
    window=128,
)


def find_cached_folders(model: BuiltinModel) -> Iterator[Path]:
    """Yield the local cache folders that may contain the model, without using the network."""
    for revision in model.revisions:
        try:
            yield _download_snapshot(model, revision, local_files_only=True)
        except OSError:
            continue


def download(model: BuiltinModel, *, force: bool) -> None:
    """Download a model's files into the hub's cache, with retries.

    `force` replaces cached files. Raises Unavailable.
    """
    from huggingface_hub import model_info

    for pause in (*_RETRY_DELAYS_SECONDS, None):
        reasons = []
        for revision in model.revisions:
            try:
                if force:  # Check that the hub is reachable, or the client would silently reuse its cache.
                    model_info(model.repository, revision=revision, timeout=_TIMEOUT_SECONDS)
                _download_snapshot(model, revision, force_download=force)
            except Exception as error:  # noqa: BLE001 -- the client's errors have no common base class
                reasons.append(str(error.__cause__ or error).strip().partition("\n")[0].rstrip("."))
            else:
                return
        if pause is not None:
            time.sleep(pause)
    message = (
        f"{model.repository} could not be downloaded from the Hugging Face hub ({reasons[0]}). Try again later, "
        "or run `mnemolog models get --models DIR` on a machine with access, "
        "copy DIR here and point MNEMOLOG_MODELS to it"
    )
    raise Unavailable(message)


def _download_snapshot(model: BuiltinModel, revision: str, **options: Any) -> Path:
    from huggingface_hub import snapshot_download
    from huggingface_hub.utils.tqdm import disable_progress_bars

    for name in ("httpx", "httpx2"):
        logging.getLogger(name).setLevel(logging.WARNING)  # Don't log every HTTP request.
    if not sys.stderr.isatty():
        disable_progress_bars()
    return Path(snapshot_download(model.repository, revision=revision, allow_patterns=_FILES, **options))
