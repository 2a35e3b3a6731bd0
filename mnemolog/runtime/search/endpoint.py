"""Embed texts through an endpoint with OpenAI's protocol, such as Ollama, llama.cpp or vLLM.

1. Texts go only to `MNEMOLOG_EMBED_URL`. No error quotes an answer, which may repeat a text.
2. The protocol does not say how long a text may be, and some servers cut it silently. So long texts are sent in
   windows, a refused window is halved, and a text's vector is the mean of its parts.
3. While the endpoint is away, Unready is raised: the index waits, and skips no text.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, cast

import httpx2
import numpy as np

from mnemolog.domain.values.errors import Unavailable, Unready
from mnemolog.http_client import create_client
from mnemolog.projections.embedding.batching import normalise_vector
from mnemolog.projections.embedding.model_files import API_PREFIX
from mnemolog.runtime.settings.settings import BadConfiguration

if TYPE_CHECKING:
    from mnemolog.projections.embedding.batching import Matrix

_TIMEOUT = 30.0
_BATCH = 32
_LONGEST, _SHORTEST = 1_000, 32
"""Characters of a window."""
_PROBE = "mnemolog"
_MAYBE_TOO_LONG = {400, 413, 422, 500}
_AWAY = {408, 429, 500, 502, 503, 504}


class _StatusError(Unready):
    """The endpoint has refused a request."""

    def __init__(self, status: int) -> None:
        super().__init__(f"the embeddings endpoint answers with the status {status}")
        self.status = status


class EndpointEmbedder:
    """Implements the port `Embedder` over HTTP."""

    def __init__(self, model: str, url: str, key: str = "") -> None:
        """Ask for a first vector, to learn the dimension. Raises BadConfiguration, or Unready if waiting may help."""
        if not url.lower().startswith(("http://", "https://")):
            message = f"the model {model} needs MNEMOLOG_EMBED_URL, a URL like http://127.0.0.1:11434/v1"
            raise BadConfiguration(message)
        self.model = model
        self.dimension = 0
        self._url = f"{url.rstrip('/')}/embeddings"
        self._headers = {"authorization": f"Bearer {key}"} if key else {}
        self._client = create_client(url, timeout=_TIMEOUT)
        weakref.finalize(self, self._client.close)
        try:
            self.dimension = len(self._request_vectors([_PROBE])[0])
        except _StatusError as error:
            if error.status in _AWAY:
                raise
            message = f"{error}: check MNEMOLOG_EMBED_URL, MNEMOLOG_EMBED_KEY and the name in {model}"
            raise BadConfiguration(message) from None

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return a normalised vector for each text. Raises Unavailable, or ValueError for a text that is refused."""
        parts = {text: _split_evenly(text, -(-len(text) // _LONGEST)) for text in texts}
        windows = [window for its in parts.values() for window in its]
        rows = iter([row for at in range(0, len(windows), _BATCH) for row in self._embed(windows[at : at + _BATCH])])
        vectors = {text: _average_vectors(list(islice(rows, len(its)))) for text, its in parts.items()}
        return cast("Sequence[Sequence[float]]", [vectors[text] for text in texts])

    def _embed(self, windows: list[str], *, last_try: bool = False) -> list[Matrix]:
        try:
            return self._request_vectors(windows)
        except _StatusError as error:
            if error.status not in _MAYBE_TOO_LONG:
                raise
            self._request_vectors([_PROBE])  # raises if the fault is not with these texts
            if last_try:
                raise ValueError(str(error)) from None
        if len(windows) > 1:
            return [row for window in windows for row in self._embed([window])]
        if len(windows[0]) <= _SHORTEST:
            return self._embed(windows, last_try=True)
        return [_average_vectors(self._embed(_split_evenly(windows[0], 2)))]

    def _request_vectors(self, texts: list[str]) -> list[Matrix]:
        body = {"model": self.model.removeprefix(API_PREFIX), "input": texts, "encoding_format": "float"}
        try:
            response = self._client.post(self._url, json=body, headers=self._headers)
        except httpx2.HTTPError as error:
            message = f"the embeddings endpoint in MNEMOLOG_EMBED_URL does not answer ({type(error).__name__})"
            raise Unready(message) from None
        if not response.is_success:
            raise _StatusError(response.status_code)
        try:
            found = {item.get("index", at): item["embedding"] for at, item in enumerate(response.json()["data"])}
            rows = np.asarray_chkfinite([found[at] for at in range(len(texts))], dtype=np.float32)
            _, dimension = rows.shape
        except (ValueError, LookupError, TypeError, AttributeError):
            dimension = 0
        if not dimension or self.dimension not in {0, dimension}:
            message = f"the embeddings endpoint does not answer with one vector of {self.model} for each text"
            raise Unavailable(message)
        return [normalise_vector(row) for row in rows]


def _split_evenly(text: str, count: int) -> list[str]:
    """Split a text into parts of one length. The protocol does not allow an empty text."""
    return [text[len(text) * n // count : len(text) * (n + 1) // count] for n in range(count)] or [" "]


def _average_vectors(rows: list[Matrix]) -> Matrix:
    return normalise_vector(np.mean(rows, axis=0))
