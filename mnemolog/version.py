"""The version of this package. The build reads it from here."""

from __future__ import annotations

__version__ = "0.14.0"


def read_version() -> str:
    """Return the version of this package."""
    return __version__
