"""Prepare embedding models for ONNX Runtime once, in a folder shared by all of a user's servers.

1. A built-in model is built from its weights. Others are exported with PyTorch, which takes longer.
2. A model is written to a draft folder, must reproduce the vectors of sentence-transformers, and is then renamed. A
   file lock lets one process prepare the model while the others wait. Drafts left by killed processes are deleted.
3. An export failure is cached until a library version changes.
4. All models are prepared as floats. For built-in models, `precision` adds an integer graph and picks one.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import shutil
from contextlib import suppress
from importlib import metadata
from typing import TYPE_CHECKING

from mnemolog.files import FileLock, fsync_path, replace_path
from mnemolog.projections.embedding import minilm, torch_export
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL, find_builtin, revision_of, split
from mnemolog.projections.embedding.onnx_model import GRAPH, TOKEN_GRAPH, ModelExport, OnnxEmbedder, UnusableModelError
from mnemolog.projections.embedding.precision import load_builtin
from mnemolog.projections.embedding.torch_export import UnexportableError

if TYPE_CHECKING:
    from pathlib import Path

_LIBRARIES = ("torch", "transformers", "sentence-transformers", "onnx", "onnxscript", "onnxruntime")
_SLUG_CHARACTERS = 60


def folder_for(model: str, models: Path) -> Path:
    """Return the folder of a prepared model, whether it exists or not."""
    revision = revision_of(model)
    name = model if revision is None else f"{split(model)[0]}@{revision}"
    digest = hashlib.sha256(name.encode()).hexdigest()[:12]
    # Keep the end of a long name, which is more specific than the start.
    return models / f"{re.sub('[^A-Za-z0-9._-]+', '-', name).strip('-')[-_SLUG_CHARACTERS:]}-{digest}"


def load(model: str, models: Path, precision: str = "auto") -> OnnxEmbedder:
    """Load a prepared model. Raises UnusableModelError if the folder has none.

    A pinned hub model may also have been prepared under its unpinned name.
    """
    try:
        return _load_folder(model, folder_for(model, models), precision)
    except UnusableModelError:
        folder = folder_for(split(model)[0], models)
        if ModelExport.read(folder).model != model:
            raise
        return _load_folder(model, folder, precision)


def _load_folder(model: str, folder: Path, precision: str) -> OnnxEmbedder:
    if find_builtin(model) is None:
        return OnnxEmbedder(folder)
    if split(model)[0] == DEFAULT_MODEL and not (folder / TOKEN_GRAPH).exists() and not (folder / GRAPH).is_symlink():
        # Ignore errors, since the token graph is optional and the folder may be read-only. Loading reports any damage.
        with suppress(Exception):
            minilm.write_token_graph(folder)
    return load_builtin(folder, _locate_lock(folder), precision)


def prepare(model: str, models: Path, precision: str = "auto") -> OnnxEmbedder:
    """Load a prepared model, preparing it first if it is missing or damaged.

    Raises UnexportableError, WrongFilesError, OSError, and ModuleNotFoundError if a library is missing.
    """
    folder = folder_for(model, models)
    models.mkdir(parents=True, exist_ok=True)
    with FileLock(_locate_lock(folder)):
        if not _is_usable(folder):
            _write_folder(model, folder)
    return _load_folder(model, folder, precision)


def _is_usable(folder: Path) -> bool:
    try:
        OnnxEmbedder(folder)
    except UnusableModelError:
        return False
    return True


def _write_folder(model: str, folder: Path) -> None:
    """Replace a folder with a newly prepared model. Raises the same errors as `prepare`.

    If the model cannot be exported, the reason is stored.
    """
    models = folder.parent
    for remains in (folder, *models.glob(f".{folder.name}.*")):
        shutil.rmtree(remains, ignore_errors=True)

    draft = models / f".{folder.name}.{secrets.token_hex(4)}"
    draft.mkdir()
    try:
        _write_draft(model, draft)
        for path in (*draft.iterdir(), draft):
            fsync_path(path)
        _locate_refusal(folder).unlink(missing_ok=True)
        replace_path(draft, folder)
        fsync_path(models)
    except UnexportableError as error:
        _locate_refusal(folder).write_text(json.dumps({"reason": str(error), "made_with": _read_versions()}), "utf-8")
        raise
    finally:
        shutil.rmtree(draft, ignore_errors=True)


def refusal(model: str, models: Path) -> str | None:
    """Return why a model failed to export with the installed libraries, or None if it has not failed."""
    try:
        record = json.loads(_locate_refusal(folder_for(model, models)).read_bytes())
        return str(record["reason"]) if record["made_with"] == _read_versions() else None
    except (OSError, ValueError, TypeError, KeyError):
        return None


def _write_draft(model: str, draft: Path) -> None:
    if builtin := find_builtin(model):
        minilm.write(model, builtin, draft)
    else:
        torch_export.write(model, draft)
    try:
        OnnxEmbedder(draft)  # Verify the model without keeping it open, because Windows cannot rename open files.
    except UnusableModelError as error:
        raise UnexportableError(str(error).replace(str(draft), "the draft")) from error


def _read_versions() -> dict[str, str]:
    versions = {}
    for library in _LIBRARIES:
        try:
            versions[library] = metadata.version(library)
        except metadata.PackageNotFoundError:
            versions[library] = ""
    return versions


def _locate_lock(folder: Path) -> Path:
    return folder.with_name(f"{folder.name}.lock")


def _locate_refusal(folder: Path) -> Path:
    return folder.with_name(f"{folder.name}.refused.json")
