"""Write the README's figures from the tables of the manual, so that each figure has one source."""

from __future__ import annotations

import re
from pathlib import Path

_SYSTEMS = {
    "mnemolog's default context": "**mnemolog**",
    "LanceDB's hybrid": "LanceDB's hybrid search",
    "no memory": "no memory",
}
"""The beginning of each row in the manual, and its name in the README."""
_ANSWERS = """\
| A model's right answers, from 1,000 tokens of context | LoCoMo | BEAM |
|---|--:|--:|
{answers}

These are model-labelled, on 100 held-out questions of each benchmark, for release 0.5.0. Other products'
published figures have other readers and judges, so they do not compare with these."""
_LIST = """\
- On held-out chats of the LoCoMo benchmark, the first ten hits contain {recall:.0f} % of the messages that a
  question needs. LanceDB's hybrid search finds {peer_recall:.0f} % with the same model.
- On two cores, a whole turn takes {turn_ms:.0f} ms among 10,000 messages, and a search takes {search_ms:.0f} ms among
  10,000 memories. With the same embedder, chromadb searches faster, and needs less memory and disk."""


def render_answers(docs: Path) -> str:
    """Return the table of right answers."""
    page = docs / "reference/measurements.md"
    answers = [
        f"| {name} | {read_figure(page, row, 'LoCoMo'):.0%} | {read_figure(page, row, 'BEAM, 100K'):.0%} |"
        for row, name in _SYSTEMS.items()
    ]
    return _ANSWERS.format(answers="\n".join(answers).replace("%", " %"))


def render_list(docs: Path) -> str:
    """Return the list of the other headline figures."""
    page = docs / "reference/measurements.md"
    return _LIST.format(
        recall=100 * read_figure(page, "LoCoMo", "mnemolog"),
        peer_recall=100 * read_figure(page, "LoCoMo", "LanceDB's hybrid search"),
        turn_ms=read_figure(page, "**A turn**", "10,000"),
        search_ms=read_figure(page, "**A search**", "10,000"),
    )


def read_figure(page: Path, row: str, column: str) -> float:
    """Return the first number in a table's cell. Raises ValueError if the page has no such cell."""
    for table in re.findall(r"(?:^\|.*\n)+", page.read_text("utf-8"), re.MULTILINE):
        head, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
        for cells in rows:
            if cells[0].startswith(row) and column in head:
                return float(cells[head.index(column)].split()[0].replace(",", ""))
    message = f"{page.name} has no row {row} with a column {column}; tools/readme_figures.py needs it for the README"
    raise ValueError(message)
