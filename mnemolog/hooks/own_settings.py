"""The settings that a hook's environment names for a folder. They mean what they mean for any program."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import NamedTuple

from mnemolog.folder.sharing.guest import ANY_MODEL

_LINGER_SECONDS = 300
_PLAIN_VARIABLES = frozenset(
    f"MNEMOLOG_{name}" for name in ("DATA", "HOOKS", "LINGER", "MODEL", "MODELS", "TOKEN", "URL")
)
"""A hook with only these need not load the declarations of all settings, which would add a third to its time."""


class OwnSettings(NamedTuple):
    """`model` and `endpoint` are what a holder must embed with. `program` is sent with each call."""

    model: str = ANY_MODEL
    endpoint: str = ""
    program: str = ""
    records_reads: bool = False
    learning_seconds: float = 0
    """How long after this hook its conversations may still be learned from."""


def choose_default_settings() -> dict[str, int]:
    """Return where a hook's defaults differ from a program's."""
    return {} if os.environ.get("MNEMOLOG_LINGER") else {"linger": _LINGER_SECONDS}


def apply_own_settings(folder: Path) -> OwnSettings:
    """Have the folder keep the settings that belong to it, and return the others. Raises MnemologError."""
    variables = {name.upper() for name, value in os.environ.items() if value and name.upper().startswith("MNEMOLOG_")}
    model = os.environ.get("MNEMOLOG_MODEL") or ANY_MODEL
    if variables <= _PLAIN_VARIABLES:
        return OwnSettings(model)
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
