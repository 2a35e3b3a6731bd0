"""Provide the calibration of the embedding model.

1. Those of the built-in models are shipped. `tools.calibrations` makes them.
2. Any other model is calibrated once, in the background, and the result is cached beside the prepared models.
3. Searches wait for that only until one shared deadline. Without a calibration, they find what matches their query.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from zipfile import BadZipFile

import numpy as np

from mnemolog.domain.ports.storage import Embedder
from mnemolog.files import write_atomically
from mnemolog.projections.embedding.model_traits import find_traits, shorten_model_name
from mnemolog.recall.calibration.examples import hash_examples
from mnemolog.recall.calibration.fitting import Calibration, fit_calibration, take_fingerprint

_log = logging.getLogger("mnemolog.projections.recall.calibration.calibrator")
_RETRY_SECONDS = 60.0
_SAME_MODEL_COSINE = 0.99


class Calibrator:
    """Loads or fits one model's calibration. For use on one event loop."""

    def __init__(self, embedder: Embedder, locate_cache: Callable[[], Path] | None, wait: float) -> None:
        """Without `locate_cache`, which returns a folder, only a built-in model has a calibration."""
        self._embedder = embedder
        self._locate_cache = locate_cache
        self._wait = wait
        self._calibration: Calibration | None = None
        self._fitting: asyncio.Task[None] | None = None
        self._deadline = self._retry_at = 0.0
        self._texts_left = 1

    @property
    def model(self) -> str:
        """The model's name and revision."""
        return self._embedder.model

    async def get(self) -> Calibration | None:
        """Return the calibration; None if there is none yet. The model must be loaded."""
        if self._calibration is None:
            self.start()
            await self.wait(self._deadline - time.monotonic())
        return self._calibration

    def start(self) -> None:
        """Load a shipped calibration, or else start fitting one. The model must be loaded."""
        name = shorten_model_name(self.model)
        if self._calibration or self._fitting or name == "hashing" or time.monotonic() < self._retry_at:
            return

        shipped = read_calibration(locate_shipped(name)) if find_traits(name).chance else None
        if shipped and len(shipped.fingerprint) == self._embedder.dimension:
            self._calibration = shipped
        elif self._locate_cache:
            self._deadline = self._deadline or time.monotonic() + self._wait
            self._fitting = asyncio.create_task(self._fit(self._locate_cache))

    async def wait(self, seconds: float) -> int:
        """Wait for the fitting, if one is running. Return how many texts it has left; 0 once it has ended."""
        if self._fitting and seconds > 0:
            await asyncio.wait([self._fitting], timeout=seconds)
        return self._texts_left if self._fitting else 0

    def _record_progress(self, texts_left: int) -> None:
        self._texts_left = texts_left

    async def _fit(self, locate_cache: Callable[[], Path]) -> None:
        try:
            self._calibration = await asyncio.to_thread(
                lambda: _load_or_fit(self._embedder, locate_cache(), self._record_progress)
            )
        except Exception as error:  # noqa: BLE001 -- no error of a model may fail a search
            self._retry_at = time.monotonic() + _RETRY_SECONDS
            _log.warning(
                "the embedding model could not be calibrated, so contexts include only direct matches: %s; "
                "retrying in a minute",
                error,
            )
        finally:
            self._fitting = None


def locate_shipped(model: str) -> Path:
    """Return the file with a built-in model's calibration."""
    return Path(__file__).with_name(f"{shorten_model_name(model)}.npz")


def read_calibration(path: Path) -> Calibration | None:
    """Return a stored calibration; None if it is missing, damaged, or made from other examples."""
    with (
        suppress(OSError, ValueError, KeyError, EOFError, BadZipFile),
        np.load(io.BytesIO(path.read_bytes())) as arrays,
    ):
        if arrays["examples"] == hash_examples():
            return Calibration(*(arrays[name] for name in Calibration._fields))
    return None


def write_calibration(path: Path, calibration: Calibration) -> None:
    """Store a calibration. Raises OSError."""
    content = io.BytesIO()
    np.savez(content, examples=hash_examples(), **calibration._asdict())
    write_atomically(path, content.getvalue(), fsync=False)


def _load_or_fit(embedder: Embedder, folder: Path, on_progress: Callable[[int], None]) -> Calibration:
    key = hashlib.sha256(f"{embedder.model} {embedder.dimension}".encode()).hexdigest()[:16]
    path = folder / f"calibration-{key}.npz"
    cached = read_calibration(path)
    if cached and cached.fingerprint @ take_fingerprint(embedder) >= _SAME_MODEL_COSINE:
        return cached

    calibration = fit_calibration(embedder, on_progress)
    with suppress(OSError):  # On a read-only disk, each process fits its own.
        write_calibration(path, calibration)
    return calibration
