"""`mnemolog models`: download the default embedding model, or prepare any model before the first start."""

from __future__ import annotations

import argparse
import logging
import os
import sys
import threading

from mnemolog.cli.terminal.options import common, sub, verbs
from mnemolog.domain.values.errors import Unavailable
from mnemolog.runtime.process.setup import silence
from mnemolog.runtime.search.model import new_models
from mnemolog.runtime.settings.settings import BadConfiguration, Settings

_FOLDER = "the folder of prepared models (default: that of the settings)"


def get(settings: Settings, options: argparse.Namespace) -> int:  # noqa: ARG001 -- the settings hold all of them
    """Download and prepare the default model; return the exit code. Raises Unavailable, WrongFilesError, OSError."""
    from mnemolog.projections.embedding.model_files import DEFAULT_MODEL, MissingModelError, WrongFilesError, folder_of
    from mnemolog.projections.embedding.model_hub import download
    from mnemolog.projections.embedding.prepared_models import folder_for, prepare

    silence()
    try:
        folder_of(DEFAULT_MODEL)
    except (MissingModelError, WrongFilesError):
        download()
    models = new_models(settings)
    prepare(DEFAULT_MODEL, models)
    sys.stdout.write(f"{folder_for(DEFAULT_MODEL, models)}\n")
    return 0


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Prepare a model; return the exit code. Raises Unavailable, BadConfiguration."""
    from mnemolog.projections.embedding.prepared_models import folder_for, prepare
    from mnemolog.projections.embedding.torch_export import UnexportableError

    model = options.model or settings.model
    if model == "hashing":  # `hashing` is no model on the hub
        message = "MNEMOLOG_MODEL (or --model) is `hashing`, which is computed and has nothing to export; name a model"
        raise BadConfiguration(message)
    silence()
    if options.attached:
        logging.getLogger("mnemolog").addHandler(logging.StreamHandler(sys.stdout))  # the server repeats it
        threading.Thread(target=_end_with_the_pipe, daemon=True).start()
    models = new_models(settings)
    try:
        prepare(model, models)
    except (UnexportableError, OSError) as error:
        if not options.attached:
            message = f"{model} can only run on PyTorch: {error}"
            raise Unavailable(message) from error
        sys.stdout.write(f"{error}\n")
        return 1
    sys.stdout.write(f"{folder_for(model, models)}\n")
    return 0


def _end_with_the_pipe() -> None:
    """End this process when the one that started it has ended."""
    sys.stdin.read()
    os._exit(1)


def add_models(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog models`."""
    group = verbs(parser)
    download = sub(group, "get", "download the default model from the Hugging Face hub, check its digest, prepare it")
    download.add_argument("--models", metavar="DIR", help=_FOLDER)
    common(download)
    download.set_defaults(run=get)
    export = sub(group, "export", "prepare a model for ONNX Runtime; otherwise a server does so at its first start")
    export.add_argument("--model", help="the embedding model, as MNEMOLOG_MODEL would name it (default: the one set)")
    export.add_argument("--models", metavar="DIR", help=_FOLDER)
    export.add_argument("--attached", action="store_true", help=argparse.SUPPRESS)  # a server started it
    common(export)
    export.set_defaults(run=run)
