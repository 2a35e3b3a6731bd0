"""Carry the sharing and retention settings along with an export, since they are not part of the log.

A data folder saves these settings. On Kafka, each process reads its own environment, so an import can only check that
the variables are set.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from mnemolog.domain.values.errors import Malformed
from mnemolog.settings.kept import keep_settings, read_kept
from mnemolog.settings.loading import check_settings
from mnemolog.settings.settings import OF_FOLDER, BadConfiguration, Settings

_FILE = "source-settings.json"


def write_source_settings(export: Path, settings: Settings) -> None:
    """Save the settings in an export."""
    values = {name: getattr(settings, name) for name in sorted(OF_FOLDER)}
    (export / _FILE).write_bytes(json.dumps(values, indent=2).encode() + b"\n")


def read_source_settings(export: Path) -> dict[str, Any] | None:
    """Return the exported settings that differ from the defaults. Raises Malformed if they cannot be read.

    The result is None if the export contains no settings.
    """
    file, defaults = export / _FILE, Settings()
    try:
        exported = dict(json.loads(file.read_bytes()))
        values = {name: exported[name] for name in sorted(OF_FOLDER & exported.keys())}
        if any(type(value) is not type(getattr(defaults, name)) for name, value in values.items()):
            raise TypeError  # noqa: TRY301 -- reported like any other damage
        check_settings(values)
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, BadConfiguration) as error:
        message = f"{file} is damaged; use an intact copy, or delete this file and compare the settings yourself"
        raise Malformed(message) from error
    return {name: value for name, value in values.items() if value != getattr(defaults, name)}


def require_source_settings(source: Mapping[str, Any], named: Mapping[str, Any]) -> None:
    """Raise BadConfiguration unless every setting in the export is also set explicitly here, to any value."""
    # `command_days` only applies to a data folder, so it need not be set on Kafka.
    if missing := [name for name in source if name not in {*named, "command_days"}]:
        variables = " ".join(f"MNEMOLOG_{name.upper()}={json.dumps(source[name])}" for name in missing)
        message = (
            "nothing was imported, because the exported log had settings that are not set here, and the defaults"
            f" could erase data sooner. Set them for this command and for every gateway and worker: {variables}"
        )
        raise BadConfiguration(message)


def keep_source_settings(folder: Path, source: Mapping[str, Any], named: Mapping[str, Any]) -> None:
    """Save the exported settings in a data folder, unless the folder or the caller already sets those values."""
    kept = read_kept(folder)
    keep_settings(folder, {**{name: value for name, value in source.items() if name not in kept}, **named})
