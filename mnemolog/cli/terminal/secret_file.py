"""`--out FILE`: write a secret into a new file that only its owner can read, instead of printing it.

A file created with the shell's `> FILE` could be readable by other users.
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

from mnemolog.domain.values.errors import Unavailable


def add_out_option(parser: argparse.ArgumentParser) -> None:
    """Add `--out`."""
    help_text = "write the secret as JSON to this new file, which only you can read, instead of printing it"
    parser.add_argument("--out", type=Path, metavar="FILE", help=help_text)


@contextmanager
def redirect_output(options: argparse.Namespace) -> Iterator[None]:
    """Redirect the block's output to the `--out` file, if there is one.

    The file is created first, and deleted if the command fails. Raises Unavailable if it exists or cannot be created.
    With a file, the output is switched to JSON.
    """
    file: Path | None = getattr(options, "out", None)
    if file is None:
        yield
        return
    options.json = True
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        message = f"{file} cannot be created: {error.strerror}; choose a new file"
        raise Unavailable(message) from None
    with os.fdopen(descriptor, "w", encoding="utf-8") as output, redirect_stdout(output):
        try:
            yield
        except BaseException:
            file.unlink(missing_ok=True)
            raise
