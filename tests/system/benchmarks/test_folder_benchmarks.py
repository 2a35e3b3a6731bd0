"""The folder benchmarks run at a tiny size and produce figures, whose values are not checked."""

import sys

import pytest

from tests.support import bench_data
from tests.support.benchmarks import read_table, require_peers, run_benchmark, run_part

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(900),
    pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc"),
]

PARTS = {
    "model": ("A text of 160 words, int8", {"_ROUNDS": 1}),
    "people": (
        "vectors indexed per second",
        {"MEMORIES": 200, "OF_ONE": 20, "PEOPLE": 20, "_AT_ONCE": 100, "_ROUNDS": 2},
    ),
}
"""Maps each part of `make bench` to a figure's name and tiny values for its constants."""


@pytest.mark.parametrize("part", PARTS)
def test_each_benchmark_part_stores_its_results(part, tmp_path):
    figure, constants = PARTS[part]
    figures = run_part(part, tmp_path, constants={f"bench.{part}.{name}": value for name, value in constants.items()})
    assert figures[figure] > 0


def test_the_relevance_benchmark_stores_a_score_for_each_kind_of_search(tmp_path):
    figures = run_part("relevance", tmp_path, model="hashing")
    assert 0 < figures["tuning: by words"] <= 1


def test_turns_benchmark_stores_the_cost_of_a_turn_and_of_a_search(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(turns=60, questions=30)})
    constants = {
        "bench.__main__.GROUPS": ["messages", "memories"],
        "bench.turns.measure._ROUNDS": 1,
        "bench.turns.measure._TURNS_TAKEN": 1,
        "bench.turns.variants.CACHE": str(tmp_path / "cache"),
        "bench.turns.variants._TEXTS": str(tmp_path / "texts.json"),
    }
    figures = run_part("turns", tmp_path, "--locomo", tmp_path / "locomo.json", "--sizes", 200, constants=constants)
    assert all(figures[f"{work} 200"]["mnemolog"]["cpu"] > 0 for work in ("request", "cold turn", "search"))


def test_the_peers_benchmark_stores_a_ratio_for_each_peer(tmp_path):
    require_peers()
    figures = run_part("peers", tmp_path, "--sizes", 100)
    assert all(figures["1"]["search"][peer]["cpu ratio"] > 0 for peer in ("chromadb", "mem0"))


def test_retention_benchmark_prints_a_figure_for_each_erasure():
    output = run_benchmark("bench.retention", "--memories", 200, constants={"bench.retention._USUAL": 0.2})
    assert "a session of 400 events" in output
    assert "a space of 2 sessions" in output


def test_the_residue_benchmark_prints_the_bytes_left_by_an_expired_message():
    output = run_benchmark("bench.residue", "--conversations", 4, "--once")
    assert "bytes in the facts" in output


def test_the_window_benchmark_prints_the_bytes_per_key():
    assert "bytes per key" in run_benchmark("bench.window", "--commands", 600, "--keys", 1_000, "--cold", "--once")


def test_the_rewrites_benchmark_prints_a_line_for_each_phase():
    output = run_benchmark(
        "bench.rewrites", "--megabytes", 1, "--guests", 1, constants={"bench.rewrites._QUIET_SECONDS": 1}
    )
    assert output.count(" 0 failed") == 3


def test_throughput_benchmark_prints_a_rate_for_each_number_of_callers(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(turns=60, questions=30)})
    sizes = ("--callers", 1, 2, "--messages", 4, "--turns", 2)
    output = run_benchmark("bench.throughput", tmp_path / "locomo.json", *sizes, model="hashing")
    assert output.count("turns a second") == 2


def test_the_whole_turn_benchmark_prints_a_row_for_each_peer(tmp_path):
    from bench.whole_turn import PACKAGES

    require_peers(PACKAGES, "turn-peers")
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(turns=40), **bench_data.make_beam_chat(80)})
    rows = read_table(run_benchmark("bench.whole_turn", tmp_path / "locomo.json", tmp_path, "--history", 40))
    assert len(rows) == 4
    for peer, row in rows.items():
        assert float(row["Short lines"]) > 0, peer
