"""The benchmarks of Kafka, Redis, Kvrocks and Qdrant run at a tiny size, and give a figure. No figure is judged."""

import json
import sys

import pytest

from tests.support import bench_data, qdrants, redis_servers
from tests.support.benchmarks import read_table, require_peers, run_benchmark, run_part

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(1_200),
    pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc"),
]

PARTS = {
    "redis": (
        "redis_store",
        "facts applied per second, one partition",
        {"_BATCH": 10, "_FACTS": 20, "_LARGE": 20, "_READS": 1, "_LOGGED": 10},
    ),
    "kafka": ("kafka", "commands appended per second", {"_TRANSACTIONS": 2, "_COMMANDS": 20, "_SINGLE": 2}),
    "publishing": ("publishing", "commands", {"publishing.__defaults__": [30, None]}),
    "kafka-large": (
        "kafka_scale",
        "cold start with 100 facts, s",
        {
            "kafka_scale.__defaults__": [100],
            "_COMMANDS": 40,
            "_REBUILT": 40,
            "_EARLY": 2,
            "_WARM": 2,
            "_WRITES": 2,
            "_EVENTS": 1,
        },
    ),
}
"""For each part of `make bench`, its module, the name of a figure, and tiny values for the module's constants."""


@pytest.mark.parametrize("part", PARTS)
def test_a_part_of_make_bench_stores_its_figures(part, tmp_path):
    module, figure, constants = PARTS[part]
    figures = run_part(part, tmp_path, constants={f"bench.{module}.{name}": value for name, value in constants.items()})
    assert figures[figure] > 0


def test_qdrant_finds_in_a_small_collection_what_an_exact_search_finds(tmp_path):
    constants = {"bench.qdrant.measure_qdrant.__defaults__": [50], "bench.qdrant._QUERIES": 2, "bench.qdrant._QUIET": 1}
    figures = run_part("qdrant", tmp_path, constants=constants, qdrant=qdrants.shared_server())
    assert figures["recall of the first ten, other texts"] == 1


def test_turns_prints_the_memory_of_a_gateway(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo()})
    constants = {
        "bench.turns.gateway._CONVERSATIONS": 2,
        "bench.turns.variants.CACHE": str(tmp_path),
        "bench.turns.variants._TEXTS": str(tmp_path / "texts.json"),
    }
    options = ("--locomo", tmp_path / "locomo.json", "--only", "gateway")
    assert "MiB" in run_benchmark("bench.__main__", "turns", *options, constants=constants, model="hashing")


def test_kafka_size_reports_each_goal():
    # Fixed costs outweigh so few messages, so a goal may be missed.
    output = run_benchmark(
        "bench.kafka_size", 100, "--starved", 0, constants={"bench.kafka_size._GETS": 2}, exit_codes=(0, 1)
    )
    assert "Redis scripts for a GET" in output
    assert "100 messages; all processes took" in output


def test_the_inbox_prints_a_ratio_for_each_kind_of_event(kafka):
    figures = json.loads(run_benchmark("bench.inbox", "--events", 8, "--rounds", 1, "--kafka", kafka.servers))
    assert [kind["commands"]["wall ratio"] > 0 for kind in figures.values()] == [True] * 5


@pytest.mark.parametrize("runtime", ["folder", "kafka"])
def test_a_replay_is_timed_at_two_sizes(runtime):
    figures = json.loads(run_benchmark("bench.replay", runtime, "--turns", 100, "--users", 2, "--rounds", 1))
    assert figures["large"]["wall ratio"] > 0


def test_the_pipeline_prints_each_part(request):
    from bench.pipeline.__main__ import PEER_PACKAGES

    require_peers(PEER_PACKAGES, "kafka-peers")
    qdrant = qdrants.killable()
    request.addfinalizer(qdrant.remove)
    rows = read_table(run_benchmark("bench.pipeline", "--seconds", 1, "--backlog", 40, qdrant=qdrant.url))
    assert [bool(cells["A backlog"]) for title, cells in rows.items() if title.startswith("**")] == [True] * 4


def test_kafka_events_prints_the_size_of_a_snapshot():
    figures = json.loads(run_benchmark("bench.kafka_events", "writes", "--history", 10, "--messages", 10))
    assert figures["bytes of the snapshot for a message"] > 0


def test_kafka_events_prints_the_time_of_a_takeover():
    rows = read_table(run_benchmark("bench.kafka_events", "takeover", "--histories", 10, "--pause", 0, "--rounds", 1))
    assert float(rows["10"]["Seconds without writes"]) > 0


def test_kafka_failures_loses_no_acknowledged_write():
    constants = {"_CALM_WRITES": 2, "_OUTAGE_SECONDS": 1, "_FAILING_BROKERS": 1, "_KAFKA_DEFAULTS": {}}
    output = run_benchmark(
        "bench.kafka_failures", constants={f"bench.kafka_failures.{name}": value for name, value in constants.items()}
    )
    assert "each acknowledged write is stored once: True" in output


def test_kvrocks_prints_a_column_for_each_server(tmp_path):
    redis_servers.shared_kvrocks()  # Skips the test where Kvrocks is not installed.
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(turns=60)})
    options = ("--people", 1, "--turns", 5, "--cache", 1, "--sizes", 0.2)  # a round must last several clock ticks
    output = run_benchmark("bench.kvrocks", tmp_path / "locomo.json", *options, constants={"bench.kvrocks._ROUNDS": 1})
    assert output.count("| Redis | Kvrocks |") == 2


def test_redis_delay_prints_a_column_for_each_source(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo()})
    constants = {"bench.redis_delay._ROUNDS": 1}
    output = run_benchmark("bench.redis_delay", tmp_path / "locomo.json", "--release", "HEAD", constants=constants)
    assert read_table(output)["A turn, ms waited"].keys() == {"this source", "HEAD"}
