"""Include the sharing and retention settings in an export, since they are not part of the log.

The import uses them to report differences.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from mnemolog.domain.values.errors import Malformed
from mnemolog.settings.kept import apply_kept
from mnemolog.settings.settings import OF_FOLDER, Settings

_FILE = "source-settings.json"


def write_source_settings(export: Path, settings: Settings) -> list[str]:
    """Save the settings in an export, and return those that differ from the defaults as environment variables."""
    values = {name: getattr(settings, name) for name in sorted(OF_FOLDER)}
    (export / _FILE).write_bytes(json.dumps(values, indent=2).encode() + b"\n")
    return _list_differences(values, Settings())


def list_missing_settings(export: Path, target: Settings) -> list[str] | None:
    """Return the exported settings that differ in the target, or None if the export has no settings.

    Raises Malformed.
    """
    file = export / _FILE
    try:
        values = dict(json.loads(file.read_bytes()))
    except FileNotFoundError:
        return None
    except (ValueError, TypeError) as error:
        message = f"{file} is damaged; use an intact copy, or delete this file and compare the settings yourself"
        raise Malformed(message) from error

    # Compare with the folder's saved settings, because an import doesn't persist the current ones.
    if target.runtime == "embedded":
        target = apply_kept(Settings(data=target.data))
    return _list_differences(values, target)


def _list_differences(values: Mapping[str, Any], settings: Settings) -> list[str]:
    return [
        f"MNEMOLOG_{name.upper()}={json.dumps(value)}"
        for name, value in values.items()
        if name in OF_FOLDER and value != getattr(settings, name)
    ]
