"""Copy the README's figures from the manual's tables, so that each figure has one source."""

from __future__ import annotations

import re
from pathlib import Path

_LIST = """\
- In embedded mode, one core stores {stored:,.0f} events per second in batches, searches {searched:,.0f} per second for
  a trace id, and replays {replayed:,.0f} per second from the change feed.
- Given about 1,000 tokens recalled by mnemolog, a model answered {right:.0%} of held-out LoCoMo questions correctly,
  compared with {peer_right:.0%} using LanceDB's hybrid search (one run, release 0.6.0). The results are model-labelled
  by a [lenient judge](docs/reference/measurements.md#answers), so don't compare them with other published scores.
- On Kafka, a published turn is readable after a median of {kafka_ms:.0f} ms, at ten turns per second on two cores.
- In embedded mode with 10,000 messages, recalling and storing a turn takes {turn_ms:.0f} ms.
- [Simpler stores](docs/reference/measurements.md#compared-with-other-stores) can be faster. chromadb usually
  searches faster and needs less memory and disk, and LanceDB handles short turns faster.
  At similar latency, [quix-streams](docs/reference/measurements.md#the-pipeline) uses more CPU time than mnemolog
  at 5 turns per second, but less at 50."""


def render_list(docs: Path) -> str:
    """Return the list of headline figures."""
    page = docs / "reference/measurements.md"
    return _LIST.format(
        stored=read_figure(page, "Appending 590 events", "Rate"),
        searched=read_figure(page, "`where` on a trace id", "Rate"),
        replayed=read_figure(page, "Replaying 10,000 events", "Rate"),
        right=read_figure(page, "mnemolog's default context", "LoCoMo"),
        peer_right=read_figure(page, "LanceDB's hybrid search", "LoCoMo"),
        kafka_ms=read_figure(page, "ms until readable", "10/s"),
        turn_ms=read_figure(page, "**A turn**", "10,000"),
    )


def read_figure(page: Path, row: str, column: str) -> float:
    """Return the first number in a table's cell. Raises ValueError if the page has no such cell."""
    return float(_find_row(page, row, column)[column].split()[0].replace(",", ""))


def _find_row(page: Path, row: str, column: str) -> dict[str, str]:
    """Return a row's cells by heading, from the first table with this row and column. Raises ValueError."""
    for table in re.findall(r"(?:^\|.*\n)+", page.read_text("utf-8"), re.MULTILINE):
        head, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
        for cells in rows:
            if cells[0].startswith(row) and column in head:
                return dict(zip(head, cells, strict=False))
    message = f"{page.name} has no row {row} with a column {column}; tools/readme_figures.py needs it for the README"
    raise ValueError(message)
