"""Print tables and colours on a terminal. Piped output stays plain, so that scripts keep working."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from importlib.util import find_spec

_JOINERS = "\u200c\u200d"
"""Invisible characters that occur in words and emoji."""


def read_by_a_person() -> bool:
    """Return whether we can show rich output, which requires a terminal and the optional `rich` package."""
    return sys.stdout.isatty() and find_spec("rich") is not None


def table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table. Long cells are wrapped, and markup is ignored."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    grid = Table(*columns, box=None, header_style="bold", pad_edge=False, collapse_padding=True)
    for row in rows:
        grid.add_row(*(Text(strip_controls(cell), overflow="fold") for cell in row))
    Console(highlight=False).print(grid)


def line(*parts: tuple[str, str]) -> None:
    """Print styled text on one line, truncated to the terminal's width."""
    from rich.console import Console
    from rich.text import Text

    styled_line = Text("  ").join(Text(strip_controls(text), style) for text, style in parts if text)
    Console(highlight=False).print(styled_line, no_wrap=True, overflow="ellipsis")


def escape_controls(line: str) -> str:
    """Escape control characters as JSON does, so that a line of JSON stays valid."""
    if line.isprintable():
        return line
    return "".join(c if c.isprintable() or c in _JOINERS else json.dumps(c)[1:-1] for c in line)


def strip_controls(text: str) -> str:
    """Replace the control characters in untrusted text, so that the terminal doesn't interpret them."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in _JOINERS else "\N{REPLACEMENT CHARACTER}" for c in text)
