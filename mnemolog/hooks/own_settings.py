"""Read a folder's settings from a hook's environment. They have the same meaning as for any other program.

Reading and validating the settings would double a hook's run time, so the result is cached next to the holder's socket,
without any API key. The cache is keyed by the variables, and is deleted when the holder exits.

The *holder* is the process that has the folder open. `program` is the JSON of the settings that apply only to the
caller, such as its language model.
"""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mnemolog.folder.sharing.guest import ANY_MODEL
from mnemolog.folder.sharing.protocol import CHANNEL

_LINGER_SECONDS = 300  # keep the folder open this long, so that the next hook starts quickly
_PLAIN_VARIABLES = frozenset(
    f"MNEMOLOG_{name}" for name in ("DATA", "HOOKS", "LINGER", "MODEL", "MODELS", "TOKEN", "URL")
)
"""These variables need no validation when a holder is running."""
_KEY_VARIABLE = "MNEMOLOG_EXTRACT_KEY"


class OwnSettings(NamedTuple):
    """A hook's settings. The process that has the folder open must use the same `model` and `endpoint`."""

    model: str = ANY_MODEL
    endpoint: str = ""
    program: str = ""
    records_reads: bool = False
    learning_seconds: float = 0
    """How long to keep learning from conversations after this hook exits."""


def choose_default_settings() -> dict[str, int]:
    """Return the default settings that are specific to hooks."""
    return {} if os.environ.get("MNEMOLOG_LINGER") else {"linger": _LINGER_SECONDS}


def apply_own_settings(folder: Path) -> OwnSettings:
    """Save any folder-level settings, and return the settings for this hook. Raises MnemologError."""
    variables = {name.upper(): value for name, value in os.environ.items() if name.upper().startswith("MNEMOLOG_")}
    if variables.keys() <= _PLAIN_VARIABLES:
        return OwnSettings(variables.get("MNEMOLOG_MODEL") or ANY_MODEL)
    # Skip the cache: a file's content may change, and a URL may contain a key.
    if any(name.endswith("_FILE") or "@" in value or "?" in value for name, value in variables.items()):
        return _read_settings(folder)

    # The cache contains `[settings, has_key]`. The key is never saved, and is restored from its variable.
    key = variables.get(_KEY_VARIABLE)
    with suppress(OSError, ValueError, TypeError):
        saved_settings, has_key = json.loads(_locate_saved(folder, variables).read_bytes())
        return _replace_key(OwnSettings(*saved_settings), key if has_key else None)

    settings = _read_settings(folder)
    used_key = json.loads(settings.program or "{}").get("extract_key")
    if used_key in {None, key}:
        # The write needn't be atomic, because a hook that reads a partial file falls back to the settings.
        with suppress(OSError):
            _locate_saved(folder, variables).write_text(json.dumps([_replace_key(settings, None), bool(used_key)]))
    return settings


def _locate_saved(folder: Path, variables: dict[str, str]) -> Path:
    """Return the cache file for these variables. Its name also depends on the folder's saved settings."""
    kept = b""
    with suppress(FileNotFoundError):
        kept = (folder / "settings.json").read_bytes()
    digest = hashlib.sha256(json.dumps(variables, sort_keys=True).encode() + kept).hexdigest()
    return folder / CHANNEL / f"settings-{digest[:32]}.json"


def _replace_key(settings: OwnSettings, key: str | None) -> OwnSettings:
    program = json.loads(settings.program or "{}")
    program.pop("extract_key", None)
    program |= {"extract_key": key} if key else {}
    return settings._replace(program=json.dumps(program, sort_keys=True) if program else "")


def _read_settings(folder: Path) -> OwnSettings:
    """Read and validate the settings without the cache, and persist those that belong to the folder."""
    from mnemolog.settings.environment import read_program_settings
    from mnemolog.settings.kept import keep_settings
    from mnemolog.settings.settings import OF_PROGRAM, Settings

    named_settings = read_program_settings(choose_default_settings())
    keep_settings(folder, named_settings)
    settings = Settings(**named_settings)
    program_settings = {name: value for name, value in named_settings.items() if name in OF_PROGRAM}
    return OwnSettings(
        named_settings.get("model", ANY_MODEL),
        settings.describe_embedding_endpoint(),
        json.dumps(program_settings, sort_keys=True) if program_settings else "",
        records_reads=program_settings.get("usage", "off") != "off",
        learning_seconds=settings.learn_after + settings.linger if settings.learn_after and settings.linger else 0,
    )
