"""`mnemolog models`: download an embedding model, and prepare it before the first start."""

from __future__ import annotations

import argparse
import logging
import os
import sys
import threading
from contextlib import suppress
from dataclasses import replace
from importlib import import_module

from mnemolog.cli.terminal.options import add_common_options, add_subcommand, add_verbs
from mnemolog.domain.values.errors import Unavailable
from mnemolog.process.setup import disable_onnx_telemetry
from mnemolog.providers.embedding_model import load_embedder, new_models
from mnemolog.settings.settings import BadConfiguration, Settings

_FOLDER_HELP = "the folder of prepared models (default: that of the settings)"


def get(settings: Settings, options: argparse.Namespace) -> int:
    """Download and prepare a model, or try its endpoint; return the exit code. Raises MnemologError."""
    from mnemolog.projections.embedding.model_files import fetch_files, find_builtin, has_files

    model = options.model or settings.model
    if not has_files(model):
        embedder = load_embedder(replace(settings, model=model))
        sys.stdout.write(f"{model} needs no download; it gives vectors of {embedder.dimension} numbers\n")
        return 0
    if builtin := find_builtin(model):
        fetch_files(builtin)
    return run(settings, options)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Prepare a model; return the exit code. Raises Unavailable, BadConfiguration."""
    from mnemolog.projections.embedding.model_files import find_builtin, has_files
    from mnemolog.projections.embedding.prepared_models import folder_for, prepare
    from mnemolog.projections.embedding.torch_export import UnexportableError

    model = options.model or settings.model
    if not has_files(model):
        message = f"MNEMOLOG_MODEL (or --model) is `{model}`, which has no files to export; name another model"
        raise BadConfiguration(message)
    disable_onnx_telemetry()
    if options.attached:
        logging.getLogger("mnemolog").addHandler(logging.StreamHandler(sys.stdout))  # the server relays this output
        with suppress(ImportError):  # On Windows, SciPy hangs while it loads if another thread reads standard input.
            import_module("sentence_transformers")
        threading.Thread(target=_exit_with_parent, daemon=True).start()
    models = new_models(settings)
    try:
        prepare(model, models, settings.model_precision)
    except (UnexportableError, OSError) as error:
        if not options.attached:
            message = f"{model} {'cannot be prepared' if find_builtin(model) else 'can only run on PyTorch'}: {error}"
            raise Unavailable(message) from error
        sys.stdout.write(f"{error}\n")
        return 1
    sys.stdout.write(f"{folder_for(model, models)}\n")
    return 0


def _exit_with_parent() -> None:
    """Exit when the parent process closes standard input."""
    sys.stdin.read()
    os._exit(1)


def add_models(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog models`."""
    group = add_verbs(parser)
    download = add_subcommand(
        group, "get", "download the embedding model from the Hugging Face hub, or repair it, and prepare it"
    )
    download.set_defaults(run=get, attached=False)
    export = add_subcommand(
        group, "export", "prepare a model for ONNX Runtime; otherwise a server does so at its first start"
    )
    export.add_argument("--attached", action="store_true", help=argparse.SUPPRESS)  # a server started it
    export.set_defaults(run=run)
    for command in (download, export):
        command.add_argument("--model", help="the model, as MNEMOLOG_MODEL would name it (default: the one set)")
        command.add_argument("--models", metavar="DIR", help=_FOLDER_HELP)
        add_common_options(command)
