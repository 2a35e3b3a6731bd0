"""The default model, prepared for ONNX Runtime from its weights: a second's work, without PyTorch."""

from __future__ import annotations

import json
import secrets
import shutil
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

from mnemolog.projections.embedding.model_files import DEFAULT_MODEL, folder_of, revision_of
from mnemolog.projections.embedding.onnx_model import GRAPH, MANIFEST, TOKEN_GRAPH, TOKENIZER, ModelExport

if TYPE_CHECKING:
    from collections.abc import Mapping

REFERENCE = Path(__file__).with_name("minilm_reference.json")
"""A few texts with the vectors that sentence-transformers gives them."""
_DIMENSION, _WINDOW = 384, 256
_LIBRARIES = ("onnx", "onnxruntime")


def reference() -> Mapping[str, list[float]]:
    """Return texts with the vectors that the model must reproduce within a distance of 0.00001."""
    return dict(json.loads(REFERENCE.read_bytes()))


def write(folder: Path) -> None:
    """Write the model's graph, tokenizer and manifest into a folder. Raises WrongFilesError, MissingModelError."""
    import onnx
    from safetensors.numpy import load_file

    from mnemolog.projections.embedding.minilm_graph import INPUTS, sentence_graph

    files = folder_of(DEFAULT_MODEL)
    if files is None:  # the default model always has a folder
        message = f"{DEFAULT_MODEL} has no files"
        raise FileNotFoundError(message)
    graph = sentence_graph(load_file(files / "model.safetensors"))
    # Weights in a file of their own are mapped, not read: 80 MiB less.
    onnx.save_model(graph, folder / GRAPH, save_as_external_data=True, location=f"{GRAPH}.data", size_threshold=1024)
    shutil.copyfile(files / "tokenizer.json", folder / TOKENIZER)
    said = ModelExport(
        model=f"{DEFAULT_MODEL}@{revision_of(DEFAULT_MODEL)}",
        dimension=_DIMENSION,
        window=_WINDOW,
        prompt="",
        inputs=list(INPUTS),
        padding={"input_ids": 0},
        left=False,
        proof=dict(reference()),
        made_with={library: metadata.version(library) for library in _LIBRARIES},
    )
    (folder / MANIFEST).write_text(said.text(), "utf-8")
    write_token_graph(folder)


def write_token_graph(folder: Path) -> None:
    """Add the graph that also returns token vectors. Earlier versions share the folder, and expect one output."""
    import onnx

    model = onnx.load(folder / GRAPH, load_external_data=False)
    *_, last_layer = (node.output[0] for node in model.graph.node if node.op_type == "LayerNormalization")
    shape: list[str | int] = ["texts", "tokens", _DIMENSION]
    model.graph.output.append(onnx.helper.make_tensor_value_info(last_layer, onnx.TensorProto.FLOAT, shape))
    draft = folder / f".{secrets.token_hex(4)}"
    draft.write_bytes(model.SerializeToString())
    draft.replace(folder / TOKEN_GRAPH)
