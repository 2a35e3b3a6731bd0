"""Locate the hooks' data folder or server, and its token."""

from __future__ import annotations

import os
import re
from pathlib import Path

from mnemolog.domain.values.errors import Malformed, MnemologError
from mnemolog.settings.projects import name_project

__all__ = ["locate_folder", "locate_memory", "name_project", "read_token", "save_token"]


def locate_memory(data: str | None, url: str | None) -> Path | str:
    """Return a folder, or the URL of a server."""
    if data:
        return Path(data).expanduser().resolve()
    return url or os.environ.get("MNEMOLOG_URL") or locate_folder()


def locate_folder() -> Path:
    """Return the default folder. A relative MNEMOLOG_DATA is ignored, because it would differ for each project."""
    if (configured_folder := Path(os.environ.get("MNEMOLOG_DATA", "")).expanduser()).is_absolute():
        return configured_folder.resolve()
    from platformdirs import user_data_path

    return (user_data_path("mnemolog", appauthor=False) / "memory").resolve()


def read_token(file: str | None, memory: Path | str) -> str | None:
    """Read the token from a file, if one is given. Raises MnemologError, without revealing the file's content."""
    if not file:
        return None
    if isinstance(memory, Path):
        message = "--token-file requires a server: specify one with --to"
        raise MnemologError(message)
    from mnemolog.inputs.text_files import text_of

    try:
        token = text_of(Path(file).expanduser().read_bytes()).strip()
    except (OSError, Malformed) as error:
        message = (
            f"the token file {file} cannot be read: {error.strerror if isinstance(error, OSError) else error}; "
            "check --token-file"
        )
        raise MnemologError(message) from None
    if not re.fullmatch(r"[\w.~+/-]+=*", token, re.ASCII):
        message = f"{file} must contain only a token"
        raise MnemologError(message)
    return token


def save_token(token: str, memory: Path | str) -> str:
    """Write a server's token to a private file, and return its path. Raises MnemologError or OSError.

    The hook's command must not contain the token, because people share and commit their agent's settings.
    """
    if isinstance(memory, Path):
        message = "--token requires a server: specify one with --to"
        raise MnemologError(message)
    from hashlib import sha256

    from platformdirs import user_config_path

    from mnemolog.files import make_private_folder, write_atomically

    # Each token gets its own file, because two projects may use different tokens for one server.
    path = user_config_path("mnemolog", appauthor=False) / "tokens" / sha256(token.encode()).hexdigest()[:16]
    make_private_folder(path.parent)
    write_atomically(path, token.encode(), mode=0o600)
    return str(path)
