"""The page of figures says what the data says."""

from __future__ import annotations

import json

import pytest

from bench.__main__ import PARTS, RESULTS
from bench.goals import GOALS, Goal
from bench.page import made
from bench.peers import COLUMNS, OURS, compared

pytestmark = pytest.mark.unit
DATA = json.loads(RESULTS.read_bytes())


def test_page_and_picture_are_those_of_the_data() -> None:
    """Data without its page, or a page without its data, is not committed; `make bench` writes both."""
    for path, text in made(DATA).items():
        assert path.read_text("utf-8") == text, f"{path.name} is not what `make bench` writes"


def test_every_goal_is_of_a_figure_that_is_measured() -> None:
    """A goal whose figure has another name would never be missed."""
    assert {part for part, _ in GOALS} <= PARTS.keys()
    for part, name in GOALS:
        if part in DATA:
            assert name in DATA[part]["figures"]


@pytest.mark.parametrize(
    ("goal", "figure", "share"),
    [(Goal(10, at_least=True), 5, 0.5), (Goal(10, at_least=False), 5, 2.0), (Goal(10, at_least=True), 0, 0.0)],
)
def test_a_share_of_one_has_reached_the_goal(goal: Goal, figure: float, share: float) -> None:
    """More is better where it is at least, less where it is at most."""
    assert goal.share(figure) == share


def test_each_product_has_a_row_beside_mnemolog() -> None:
    """The row shows its figures and, in parentheses, how many times as fast mnemolog is in both ways of use."""
    rounds = {OURS[0]: [20.0, 30.0, 40.0], OURS[1]: [40.0, 60.0, 80.0], "other": [10.0, 10.0, 20.0]}
    figures = {f"{COLUMNS['added']}: {name}": value for name, value in compared(rounds, less_is_better=False).items()}
    page = next(
        text for path, text in made({"peers": DATA["core"] | {"figures": figures}}).items() if path.suffix == ".md"
    )
    assert "| other | 10.0 (2.0 and 4.0) | | |" in page.replace("|  |", "| |").replace("|  |", "| |")
    assert compared(rounds, less_is_better=True)[f"{OURS[0]}, times as fast as other"] == 0.5
