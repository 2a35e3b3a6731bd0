"""The published speed figures match the recorded results."""

from __future__ import annotations

import json

import pytest

from bench.__main__ import RESULTS
from bench.page import PAGE, format_peers, update_tables
from bench.rounds import run_rounds
from bench.systems import OURS

pytestmark = pytest.mark.unit


def test_the_pages_tables_match_the_recorded_results():
    page, results = PAGE.read_text("utf-8"), json.loads(RESULTS.read_bytes())
    assert format_peers(results, "cpu") in page
    assert update_tables(page, results) == page


def test_benchmark_rounds_alternate_between_systems_and_skip_the_warmup_round():
    order = []

    def make_turn(name, times):
        def turn(round_):
            order.append(name)
            return {"cpu": times[round_], "wall": 5}

        return turn

    costs = run_rounds({OURS: make_turn(OURS, [99, 1, 2, 10]), "peer": make_turn("peer", [1, 3, 8, 10])}, 3)
    assert order == [OURS, "peer", "peer", OURS] * 2
    assert costs == {OURS: {"cpu": 2, "wall": 5}, "peer": {"cpu": 8, "wall": 5, "cpu ratio": 3, "wall ratio": 1}}


@pytest.mark.parametrize(
    ("our_times", "ratios"),
    [([10, 0, 10], {}), ([10, 10, 0], {}), ([0, 10, 10], {"cpu ratio": 2})],
)
def test_a_ratio_is_omitted_if_a_measured_round_is_shorter_than_a_clock_tick(our_times, ratios):
    turns = {OURS: lambda round_: {"cpu": our_times[round_], "wall": 5}, "peer": lambda _: {"cpu": 20, "wall": 5}}
    assert run_rounds(turns, 2)["peer"] == {"cpu": 20, "wall": 5, "wall ratio": 1} | ratios
