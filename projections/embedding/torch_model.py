"""Embed texts with a sentence-transformers model on this machine, or with a hashing stand-in for tests.

The default model is loaded from local files. The Hugging Face hub is used only if the caller specifies a hub model.

1. Long texts are not truncated: a text longer than the model's window is embedded in overlapping windows, and its
   vector is their normalised mean.
2. A text within the window gets exactly the vector that sentence-transformers gives it.
3. Duplicate texts are embedded once, and texts are batched by length.
4. Importing this module is cheap: torch and sentence-transformers are imported with the first model.
5. The embedder is thread-safe. It runs one batch at a time, because torch uses all cores. Callers take turns after each
   batch, so a query waits only a fraction of a second during a long import.
"""

from __future__ import annotations

import logging
import re
import zlib
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from mnemolog.projections.embedding.batching import LONGEST_WINDOW, FairLock, normalise_vector, pack_batches
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL, ForeignCodeError, folder_of, revision_of, split

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from numpy.typing import NDArray

    Matrix = NDArray[np.float32]

_log = logging.getLogger(__name__)
_CHARACTERS_A_TOKEN = 4
"""A rough average, used only to size batches."""
_UNLIMITED_TOKENS = 1_000_000
"""Models that report a larger limit than this are treated as unlimited."""
_DEFAULT_WINDOW_TOKENS = 512
"""The window used for a model that accepts any number of tokens."""


class SentenceTransformerEmbedder:
    """Implements the `Embedder` port with sentence-transformers."""

    def __init__(
        self,
        model: str = DEFAULT_MODEL,
        *,
        device: str | None = None,
        batch: int = 64,
        overlap: int = 32,
    ) -> None:
        """Load the default model, a folder or a hub model, optionally with a revision.

        `batch` is the number of texts or windows per run, and adjacent windows share `overlap` tokens. Raises
        ForeignCodeError if the model needs custom code, or ValueError if it has a token limit but no fast tokenizer.
        """
        folder = folder_of(model)
        name, revision = split(model)
        # Imported by name, here and below, so that the type checker does not have to read torch.
        loader: Any = import_module("sentence_transformers").SentenceTransformer
        try:
            self._model: Any = loader(
                str(folder or name),
                revision=revision if folder is None else None,
                device=device,
                local_files_only=folder is not None,
            )
        except ValueError as error:
            if "trust_remote_code" not in str(error):
                raise
            message = f"{model} requires custom code, which mnemolog does not run: choose another model"
            raise ForeignCodeError(message) from error

        if self._model.prompts.get("query") != self._model.prompts.get("document"):
            _log.warning(
                "the embedding model %s expects different prefixes for queries and texts, "
                "but gets the same for both, which lowers recall; see docs/guide/models.md for suitable models",
                model,
            )

        self._model.eval()
        if self._model.device.type == "cpu":
            self._model.float()  # On a CPU, half precision is slower and does not produce unit vectors.

        self._name = f"{name}@{revision_of(model) if folder else self._read_commit()}"
        self._dimension = int(self._model.get_embedding_dimension())
        self._batch = batch

        window = self._model.max_seq_length
        # Models without a limit report None, infinity or 10**30.
        self._window = window if isinstance(window, int) else None
        if self._window is not None and self._window > LONGEST_WINDOW:
            self._window = _DEFAULT_WINDOW_TOKENS if self._window > _UNLIMITED_TOKENS else LONGEST_WINDOW
        self._overlap = 0 if self._window is None else min(overlap, self._window // 4)
        if self._window is not None and not self._model.tokenizer.is_fast:
            message = (
                f"{model} has no fast tokenizer, so long texts cannot be split into windows of tokens: choose another"
                " model"
            )
            raise ValueError(message)

        self._turns = FairLock()

    def _read_commit(self) -> str:
        config = getattr(self._model[0], "config", None)
        return str(getattr(config, "_commit_hash", None) or "main")

    @property
    def model(self) -> str:
        """The model's name and revision."""
        return self._name

    @property
    def dimension(self) -> int:
        """The length of every vector."""
        return self._dimension

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return a normalised float32 vector (a numpy row) for each text, in order.

        1. Split each distinct text into the model's windows.
        2. Encode single-window texts directly.
        3. Embed the windows of the others, average them for each text, and normalise.
        """
        distinct = list(dict.fromkeys(texts))
        if not distinct:
            return []

        with self._turns:
            windows = self._split_windows(distinct)

        vectors: dict[str, Matrix] = {}
        short = sorted((text for text in distinct if text not in windows), key=len)
        for batch in pack_batches(short, [len(text) // _CHARACTERS_A_TOKEN for text in short], self._batch):
            with self._turns:
                vectors.update(zip(batch, self._encode(batch), strict=True))

        window_vectors = iter(self._forward([window for text_windows in windows.values() for window in text_windows]))
        for text, text_windows in windows.items():
            vectors[text] = normalise_vector(np.mean([next(window_vectors) for _ in text_windows], axis=0))

        return cast("Sequence[Sequence[float]]", [vectors[text] for text in texts])

    def _encode(self, texts: list[str]) -> Matrix:
        encoded = self._model.encode(
            texts, batch_size=self._batch, normalize_embeddings=True, show_progress_bar=False, convert_to_numpy=True
        )
        return np.asarray(encoded, dtype=np.float32)

    def _split_windows(self, texts: list[str]) -> dict[str, list[dict[str, list[int]]]]:
        """Tokenize the texts that do not fit in a single window, and return their windows."""
        if self._window is None:
            return {}

        prompt = self._model.prompts.get(self._model.default_prompt_name or "", "")
        tokens = self._model.tokenizer(
            [prompt + text for text in texts],
            truncation=True,
            max_length=self._window,
            stride=self._overlap,
            return_overflowing_tokens=True,
        )

        # The tokenizer returns one row per window, and the index of the text that each came from.
        text_indexes = tokens.pop("overflow_to_sample_mapping")
        windows_by_text: dict[str, list[dict[str, list[int]]]] = {}
        for row, text_index in enumerate(text_indexes):
            windows_by_text.setdefault(texts[text_index], []).append(
                {field: values[row] for field, values in tokens.items()}
            )
        return {text: windows for text, windows in windows_by_text.items() if len(windows) > 1}

    def _forward(self, windows: list[dict[str, list[int]]]) -> Matrix:
        """Return the normalised vector of each window, in order."""
        torch = import_module("torch")
        lengths = [len(window["input_ids"]) for window in windows]
        order = sorted(range(len(windows)), key=lengths.__getitem__)
        rows = np.empty((len(windows), self._dimension), dtype=np.float32)
        for indexes in pack_batches(order, [lengths[index] for index in order], self._batch):
            with self._turns, torch.inference_mode():
                padded = self._model.tokenizer.pad([windows[index] for index in indexes], return_tensors="pt")
                features = {field: values.to(self._model.device) for field, values in padded.items()}
                embedded = self._model(features)["sentence_embedding"]
                rows[indexes] = torch.nn.functional.normalize(embedded, p=2, dim=1).float().cpu().numpy()
        return rows


class HashingEmbedder:
    """An `Embedder` without a model, which hashes words and trigrams into 64 dimensions.

    It is deterministic and has no dependencies. Similarity reflects shared words or spelling, but not meaning. It is
    used in tests and for `MNEMOLOG_MODEL=hashing`.
    """

    model = "hashing@1"
    dimension = 64

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return a normalised float32 vector (a numpy row) for each text, in order."""
        vectors: dict[str, Matrix] = {text: self._compute_vector(text) for text in dict.fromkeys(texts)}
        return cast("Sequence[Sequence[float]]", [vectors[text] for text in texts])

    def _compute_vector(self, text: str) -> Matrix:
        row = np.zeros(self.dimension, dtype=np.float32)
        for feature in _extract_features(text):
            code = zlib.crc32(feature.encode("utf-8", "surrogatepass"))
            # Use one bit of the hash as the sign, so that unrelated texts are orthogonal on average.
            row[(code >> 1) % self.dimension] += 1.0 if code & 1 else -1.0
        return normalise_vector(row)


def _extract_features(text: str) -> Iterator[str]:
    for word in re.findall(r"\w+", text.lower()):
        marked = f"<{word}>"
        yield marked
        for start in range(len(marked) - 2):
            yield marked[start : start + 3]
