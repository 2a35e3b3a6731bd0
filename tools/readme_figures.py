"""Write the README's figures from the tables of the manual, so that each figure has one source."""

from __future__ import annotations

import re
from pathlib import Path

_SYSTEMS = {
    "no memory": "no memory",
    "LanceDB's hybrid": "LanceDB's hybrid search",
    "mnemolog's default context": "**mnemolog's context**",
    "the same, and": "**the same, and its search tool**",
    "the whole history": "the whole history",
}
"""The beginning of each row in the manual, and its name in the README."""
_ANSWERS = """\
| A model's share of right answers, from | Tokens | LoCoMo | BEAM |
|---|--:|--:|--:|
{answers}

These are model-labelled, for release 0.6.0, on 200 and 120 held-out questions. The judge is lenient, and
the reader may know these public sets, so compare
[the rows](docs/reference/measurements.md#answers) only with each other."""
_LIST = """\
- On held-out chats of the LoCoMo benchmark, the first ten hits contain {recall:.0f} % of the messages that a
  question needs (release 0.7.0). LanceDB's hybrid search finds {peer_recall:.0f} % with the same model.
- On two slow cores, a whole turn takes {turn_ms:.0f} ms among 10,000 messages, and a search {search_ms:.0f} ms among
  10,000 memories. With the same embedder, chromadb searches faster, and needs less memory and disk.
- By CPU time, a turn with short lines has {short_ratio:.2f} of the speed of LanceDB with a table of messages; with
  long answers it is {long_ratio:.1f} times as fast, but only because mnemolog embeds just their beginning
  (release 0.7.0)."""


def render_answers(docs: Path) -> str:
    """Return the table of right answers."""
    page = docs / "reference/measurements.md"
    lines = []
    for row, name in _SYSTEMS.items():
        cells = _find_row(page, row, "BEAM")
        lines.append(f"| {name} | {cells['Tokens']} | {cells['LoCoMo']} | {cells['BEAM']} |")
    return _ANSWERS.format(answers="\n".join(lines))


def render_list(docs: Path) -> str:
    """Return the list of the other headline figures."""
    page = docs / "reference/measurements.md"
    return _LIST.format(
        recall=100 * read_figure(page, "LoCoMo", "mnemolog"),
        peer_recall=100 * read_figure(page, "LoCoMo", "LanceDB's hybrid search"),
        turn_ms=read_figure(page, "**A turn**", "10,000"),
        search_ms=read_figure(page, "**A search**", "10,000"),
        long_ratio=read_figure(page, "times as fast as LanceDB", "An assistant's long answers"),
        short_ratio=read_figure(page, "times as fast as LanceDB", "Short lines"),
    )


def read_figure(page: Path, row: str, column: str) -> float:
    """Return the first number in a table's cell. Raises ValueError if the page has no such cell."""
    return float(_find_row(page, row, column)[column].split()[0].replace(",", ""))


def _find_row(page: Path, row: str, column: str) -> dict[str, str]:
    """Return a row's cells by their headings, from the first table that also has this column. Raises ValueError."""
    for table in re.findall(r"(?:^\|.*\n)+", page.read_text("utf-8"), re.MULTILINE):
        head, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
        for cells in rows:
            if cells[0].startswith(row) and column in head:
                return dict(zip(head, cells, strict=False))
    message = f"{page.name} has no row {row} with a column {column}; tools/readme_figures.py needs it for the README"
    raise ValueError(message)
