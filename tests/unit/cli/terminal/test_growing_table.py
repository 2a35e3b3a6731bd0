"""A table that is printed a few rows at a time keeps each text within its column."""

import pytest
from rich.cells import cell_len

from mnemolog.cli.terminal.growing_table import GrowingTable

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    "text", ["some short words " * 20, "x" * 300, "記憶と café " * 30], ids=["words", "one", "wide"]
)
def test_a_long_text_is_wrapped_within_the_last_column(text, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    GrowingTable(["Time", "Where", "Text"]).print([("12:00", "a place with a very long name", text)])

    _, *lines = capsys.readouterr().out.splitlines()
    text_start = len("12:00 ") + 60 // 4 + 1
    assert max(map(cell_len, lines)) <= 60
    assert "".join(line[text_start:] for line in lines).replace(" ", "") == text.replace(" ", "")
    assert " ".join(line[6:text_start] for line in lines).split() == ["a", "place", "with", "a", "very", "long", "name"]


def test_the_table_heading_is_printed_once_and_omitted_for_an_empty_table(capsys):
    table = GrowingTable(["Who", "Text"])
    for rows in ([], [("ann", "Hi")], [("a longer name", "Ho")]):
        table.print(rows)
    assert capsys.readouterr().out == "Who Text\nann Hi\na longer name Ho\n"
