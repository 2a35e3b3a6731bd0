"""The flags and parameters that this release removed, so that an error can name the replacement."""

from __future__ import annotations

from collections.abc import Container

_REPLACEMENTS = {
    "invokerID": "user",
    "agentID": "agent",
    "asOf": "as_of",
    "top": "limit",
    "--invoker": "--user",
    "--url": "--to",
    "--server": "--to",
    "--last": "--limit",
    "-n": "--limit",
    "-f": "--follow",
    "-j": "--jobs",
    "--data-dir": "--data",
    "--preview": "--dry-run",
    "--at": "--as-of",
}


def find_replacement(name: str, known_names: Container[str]) -> str | None:
    """Return the known name that has replaced `name`, if there is one."""
    replacement = _REPLACEMENTS.get(name)
    return replacement if replacement is not None and replacement in known_names else None
