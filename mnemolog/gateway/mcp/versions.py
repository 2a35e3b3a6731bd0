"""Check the version of the MCP library, without importing it."""

from __future__ import annotations

import re
from importlib import metadata

_OLDEST_MCP = (2, 3)


def explain_old_mcp() -> str | None:
    """Return a message if the installed `mcp` is too old for the tools, for example because another library pins it."""
    try:
        version = metadata.version("mcp")
    except metadata.PackageNotFoundError:
        return None

    if tuple(map(int, re.findall(r"\d+", version))) >= _OLDEST_MCP:
        return None
    requirement = "mcp>={}.{}".format(*_OLDEST_MCP)
    return (
        f'the MCP tools need {requirement}, but {version} is installed: pip install "{requirement},<3". If another'
        " library needs the older version, run this server from a separate environment"
    )
