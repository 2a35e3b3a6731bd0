"""Format figures as Markdown."""

from __future__ import annotations

from collections.abc import Sequence


def format_number(value: float) -> str:
    """Round to two significant digits, since more would be noise."""
    return f"{float(f'{value:.2g}'):,g}"


def format_table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table with all columns right-aligned except the first."""
    return "".join(f"| {' | '.join(row)} |\n" for row in (head, ["---", *["--:"] * (len(head) - 1)], *rows))
