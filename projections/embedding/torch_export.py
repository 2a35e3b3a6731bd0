"""Export a sentence-transformers model from PyTorch to ONNX.

1. The whole model is exported, from token ids to the vector of a text, whatever modules it has.
2. An export is accepted only if it matches sentence-transformers for short and long texts, many scripts and different
   batch shapes. Otherwise it is rejected with a reason.
"""

from __future__ import annotations

import logging
import warnings
from contextlib import contextmanager
from importlib import import_module, metadata
from typing import TYPE_CHECKING, Any

import numpy as np

from mnemolog.domain.values.errors import MnemologError
from mnemolog.projections.embedding.onnx_model import (
    CLOSE,
    GRAPH,
    MANIFEST,
    TOKENIZER,
    ModelExport,
    OnnxEmbedder,
    UnusableModelError,
)
from mnemolog.projections.embedding.torch_model import SentenceTransformerEmbedder

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

_log = logging.getLogger(__name__)
_LIBRARIES = ("torch", "transformers", "sentence-transformers", "onnx", "onnxruntime")
_FIELDS = ("input_ids", "attention_mask", "token_type_ids")
_EXPORTER_LOGGERS = ("torch.onnx", "onnxscript", "onnx_ir")
_OPSET = 18
_SENTENCES = (
    "Clouds block sunlight",
    "The user prefers dark mode and metric units.",
    "What are the user's display preferences?",
    "x",
    "",
    "  padded \n\t and   spaced  ",
    "UPPER, lower, Ünïcödé, café, e\u0301, \u00df, İstanbul, \U0001f984 \u2603",
    "Die Nutzerin wohnt in Köln und mag Käse.",
    "東京は日本の首都です",
    "القاهرة عاصمة مصر",
    "SELECT * FROM users; -- ' OR 1=1 <s> [SEP] </s> [MASK]",
    "https://example.org/a?b=c&d=%20 user@example.org 2025-01-10T12:34:56Z 3.14159",
)


class UnexportableError(MnemologError):
    """The model cannot be exported without changing its vectors."""


def write(model: str, folder: Path) -> None:
    """Export a model into a folder, and verify the result. Raises UnexportableError."""
    original = SentenceTransformerEmbedder(model)
    torch_model = original._model  # noqa: SLF001 -- the model to export
    input_names = _list_input_names(torch_model)
    texts = samples(original._window or 512)  # noqa: SLF001 -- some texts must be longer than the window
    expected = np.asarray(original.embed(texts))

    tokenizer = torch_model.tokenizer
    manifest = ModelExport(
        model=original.model,
        dimension=original.dimension,
        window=original._window,  # noqa: SLF001 -- both must split texts in the same way
        prompt=torch_model.prompts.get(torch_model.default_prompt_name or "", ""),
        inputs=input_names,
        padding={"input_ids": int(tokenizer.pad_token_id or 0), "token_type_ids": int(tokenizer.pad_token_type_id)},
        left=tokenizer.padding_side == "left",
        proof={text: expected[n].tolist() for n, text in enumerate(texts[:2])},
        made_with={library: metadata.version(library) for library in _LIBRARIES},
    )
    (folder / TOKENIZER).write_text(tokenizer.backend_tokenizer.to_str(), "utf-8")
    (folder / MANIFEST).write_text(manifest.text(), "utf-8")

    try:
        _export_graph(folder, torch_model, input_names, texts, expected, dynamo=False)
    except UnexportableError as error:
        _log.info("%s: %s; trying torch's other exporter", model, error)
        _export_graph(folder, torch_model, input_names, texts, expected, dynamo=True)


def _export_graph(
    folder: Path, torch_model: Any, input_names: Sequence[str], texts: Sequence[str], expected: Any, *, dynamo: bool
) -> None:
    """Write the graph with one of torch's two exporters, and verify it. Raises UnexportableError.

    The older exporter is six times faster, but the newer one supports more models.
    """
    try:
        _write_graph(torch_model, input_names, folder / GRAPH, dynamo=dynamo)
    except Exception as error:
        message = f"it cannot be exported: {str(error).strip().partition(chr(10))[0] or type(error).__name__}"
        raise UnexportableError(message) from error
    try:
        _verify(OnnxEmbedder(folder), texts, expected)
    except UnusableModelError as error:
        raise UnexportableError(str(error).replace(str(folder), "the draft")) from error


def _list_input_names(torch_model: Any) -> list[str]:
    """Return the names of the model's inputs. Raises UnexportableError if the model would not export correctly."""
    first = torch_model[0]
    if type(first).__name__ != "Transformer" or getattr(torch_model.tokenizer, "backend_tokenizer", None) is None:
        message = (
            f"its first module is {type(first).__name__}, but only transformers with fast tokenizers can be exported"
        )
        raise UnexportableError(message)
    if str(torch_model.device) != "cpu":
        message = f"it runs on {torch_model.device}, and ONNX Runtime on the CPU would not be faster"
        raise UnexportableError(message)
    if "message" in getattr(first, "modality_config", {}):
        message = "it wraps texts in a chat template"
        raise UnexportableError(message)
    if any(getattr(module, "include_prompt", True) is False for module in torch_model):
        message = "it excludes its prompt from pooling"
        raise UnexportableError(message)

    input_names = list(torch_model.tokenizer.model_input_names)
    unknown = set(input_names) - set(_FIELDS)
    if unknown:
        message = f"its tokenizer returns {', '.join(sorted(unknown))}, which is not supported"
        raise UnexportableError(message)
    return [name for name in _FIELDS if name in input_names]


def _write_graph(torch_model: Any, input_names: Sequence[str], file: Path, *, dynamo: bool) -> None:
    """Write a graph to `file` that maps token ids to normalised vectors, for any batch size and text length."""
    torch = import_module("torch")  # Import dynamically to hide torch from the type checker.

    class ExportedModel(torch.nn.Module):  # type: ignore[name-defined,misc] # mypy does not see torch
        def __init__(self) -> None:
            super().__init__()
            self.model = torch_model

        def forward(self, *tensors: Any) -> Any:
            """Return the normalised vectors."""
            vectors = self.model(dict(zip(input_names, tensors, strict=True)))["sentence_embedding"]
            if self.model.truncate_dim is not None:
                vectors = vectors[..., : self.model.truncate_dim]
            return torch.nn.functional.normalize(vectors, p=2, dim=1)

    example = torch_model.tokenizer(["hello, world", "a longer text", "dark mode and metric units"], padding=True)
    arguments = tuple(torch.tensor(example[name], dtype=torch.int64) for name in input_names)
    options = {"input_names": list(input_names), "output_names": ["vectors"], "opset_version": _OPSET}
    # Each exporter specifies dynamic batch size and text length differently.
    if dynamo:
        dynamic = torch.export.Dim.DYNAMIC
        shape_options = {
            "dynamic_shapes": (tuple({0: dynamic, 1: dynamic} for _ in input_names),),
            "external_data": True,
        }
    else:
        axes = {name: {0: "texts", 1: "tokens"} for name in input_names}
        shape_options = {"dynamic_axes": axes | {"vectors": {0: "texts"}}}
    with _suppress_warnings(), torch.no_grad():
        torch.onnx.export(
            ExportedModel().eval(), arguments, str(file), dynamo=dynamo, verbose=False, **options, **shape_options
        )
    # Store the weights separately so they can be memory-mapped, which saves 80 MiB for the default model.
    if not dynamo:
        onnx = import_module("onnx")
        onnx.save_model(
            onnx.load(str(file)), str(file), save_as_external_data=True, location=f"{GRAPH}.data", size_threshold=1024
        )


def samples(window: int) -> list[str]:
    """Generate varied test texts, some longer than the model's window."""
    generator = np.random.default_rng(0)
    words = [
        "the",
        "user",
        "asked",
        "about",
        "billing,",
        "weather",
        "in",
        "Lisbon",
        "a",
        "late",
        "train;",
        "naïve",
        "東京",
        "42",
    ]
    lengths = [2, 5, 9, 17, 30, 60, 120, window // 2, window, 3 * window]
    return [*_SENTENCES, *(" ".join(generator.choice(words, size=length)) for length in lengths)]


def _verify(exported: OnnxEmbedder, texts: Sequence[str], expected: Any) -> None:
    """Compare with the original's vectors, both batched and one at a time. Raises UnexportableError."""
    together = np.asarray(exported.embed(texts))
    alone = np.concatenate([exported.embed([text]) for text in texts])
    for vectors in (together, alone):
        distances = np.linalg.norm(vectors - expected, axis=1)
        worst = int(np.nan_to_num(distances, nan=np.inf).argmax())
        # The comparison is negated so that NaN fails, too.
        if not distances[worst] <= CLOSE:
            message = (
                "the exported model differs from the original: "
                f"cosine {float(vectors[worst] @ expected[worst]):.7f} and distance {distances[worst]:.1e} for a "
                f"text of {len(texts[worst])} characters"
            )
            raise UnexportableError(message)


@contextmanager
def _suppress_warnings() -> Iterator[None]:
    levels = {logging.getLogger(name): logging.getLogger(name).level for name in _EXPORTER_LOGGERS}
    for logger in levels:
        logger.setLevel(logging.ERROR)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    finally:
        for logger, level in levels.items():
            logger.setLevel(level)
