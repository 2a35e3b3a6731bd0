"""The version of this package."""

from __future__ import annotations

from functools import cache
from importlib.metadata import PackageNotFoundError, version


@cache
def read_version() -> str:
    """Return the installed version; "0" in a checkout that is not installed."""
    try:
        return version("mnemolog")
    except PackageNotFoundError:
        return "0"
