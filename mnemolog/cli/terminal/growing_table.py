"""Print a table of any length on a terminal, a few rows at a time.

`rich` needs all rows before it can lay out a table, and takes seconds per megabyte.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from itertools import zip_longest

from mnemolog.cli.terminal.tables import strip_controls

_MIN_WIDTH = 10
_WIDTH_DIVISOR = 4
"""A column takes at most a quarter of the terminal's width, unless it is the first or the last."""


class GrowingTable:
    """A table whose last column takes the remaining width. The others widen if later rows have longer cells."""

    def __init__(self, columns: Sequence[str]) -> None:
        """The heading is printed with the first row."""
        from rich.cells import cell_len
        from rich.console import Console

        self._measure = cell_len
        self._console = Console(highlight=False)
        self._columns = columns
        self._widths = [len(column) for column in columns]
        self.is_empty = True

    def print(self, rows: Sequence[Sequence[str]]) -> None:
        """Print rows. Long cells are wrapped within their column; markup and control characters have no effect."""
        if not rows:
            return
        cleaned_rows = [[strip_controls(cell) for cell in row] for row in rows]
        self._widen_columns(cleaned_rows)
        if self.is_empty:
            self.is_empty = False
            self._console.print("".join(self._format_row(self._columns)), style="bold", end="", soft_wrap=True)
        sys.stdout.write("".join(line for row in cleaned_rows for line in self._format_row(row)))
        sys.stdout.flush()

    def _widen_columns(self, rows: Sequence[Sequence[str]]) -> None:
        total = self._console.width
        widths = self._widths[:-1]
        for index, width in enumerate(widths):
            limit = max(_MIN_WIDTH, total // _WIDTH_DIVISOR) if index else total
            widths[index] = min(limit, max(width, *(self._measure(row[index]) for row in rows)))
        self._widths = [*widths, max(_MIN_WIDTH, total - sum(widths) - len(widths))]

    def _format_row(self, row: Sequence[str]) -> Iterator[str]:
        wrapped_cells = map(self._wrap, row, self._widths)
        blanks = [" " * width for width in self._widths]
        for *cells, last_cell in zip_longest(*wrapped_cells, fillvalue=""):
            padded = (
                cell + blank[self._measure(cell) :] if cell else blank
                for cell, blank in zip(cells, blanks, strict=False)
            )
            yield f"{' '.join(padded)} {last_cell}".rstrip() + "\n"

    def _wrap(self, text: str, width: int) -> Iterator[str]:
        start = 0
        while start < len(text):
            end = min(start + width, len(text))
            # Some characters, such as Chinese ones, are two cells wide.
            while not (line := text[start:end]).isascii() and (excess := self._measure(line) - width) > 0:
                end -= (excess + 1) // 2
            space = text.rfind(" ", start + 1, end + 1) if end < len(text) else -1
            yield text[start : end if space < 0 else space]
            start = end if space < 0 else space + 1
