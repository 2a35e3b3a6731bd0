"""The Kafka, Redis, Kvrocks and Qdrant benchmarks run at a tiny size. Their figures are not checked."""

import json
import sys

import pytest

from tests.support import bench_data, qdrants, redis_servers
from tests.support.benchmarks import read_table, require_peers, run_benchmark

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(1_200),
    pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc"),
]


def test_the_turns_benchmark_prints_the_memory_use_of_a_gateway(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo()})
    constants = {
        "bench.turns.gateway._CONVERSATIONS": 2,
        "bench.turns.variants.CACHE": str(tmp_path),
        "bench.turns.variants._TEXTS": str(tmp_path / "texts.json"),
    }
    options = ("--locomo", tmp_path / "locomo.json", "--only", "gateway")
    assert "MiB" in run_benchmark("bench.__main__", "turns", *options, constants=constants, model="hashing")


def test_the_kafka_size_benchmark_reports_each_goal():
    # Fixed costs dominate with so few messages, so the benchmark may miss a goal.
    output = run_benchmark(
        "bench.kafka_size", 100, "--starved", 0, constants={"bench.kafka_size._GETS": 2}, exit_codes=(0, 1)
    )
    assert "Redis scripts for a GET" in output
    assert "100 messages; all processes took" in output


def test_pipeline_benchmark_reports_every_stage(request):
    from bench.pipeline.__main__ import PEER_PACKAGES

    require_peers(PEER_PACKAGES, "kafka-peers")
    qdrant = qdrants.killable()
    request.addfinalizer(qdrant.remove)
    rows = read_table(run_benchmark("bench.pipeline.__main__", "--seconds", 1, "--backlog", 40, qdrant=qdrant.url))
    headlines = {title: cells["A backlog"] for title, cells in rows.items() if title.startswith("**")}
    assert len(headlines) == 5
    assert all(headlines.values()), f"a part has no figure for the backlog: {headlines}"


def test_the_kafka_events_benchmark_prints_the_snapshot_size():
    figures = json.loads(run_benchmark("bench.kafka_events", "writes", "--history", 10, "--messages", 10))
    assert figures["bytes of the snapshot for a message"] > 0


def test_the_kafka_events_benchmark_prints_the_takeover_time():
    rows = read_table(run_benchmark("bench.kafka_events", "takeover", "--histories", 10, "--pause", 0, "--rounds", 1))
    assert float(rows["10"]["Seconds without writes"]) > 0


def test_the_events_benchmark_has_a_row_for_each_way():
    from bench.events.ways import PEER_FOLDER, PEER_PACKAGES

    require_peers(PEER_PACKAGES, PEER_FOLDER)
    options = ("--events", 300, "--partitions", 2, "--rounds", 1, "--only", "where|count|changes|runs|bytes")
    rows = read_table(run_benchmark("bench.events.__main__", *options))
    assert all(f"300, {way}: count by type" in rows for way in ("python", "http", "shell", "kafka"))
    assert float(rows["300, python: where, trace id"]["Times as fast as eventsourcing"]) > 0


def test_the_kvrocks_benchmark_prints_a_column_for_each_server(tmp_path):
    redis_servers.shared_kvrocks()  # Skips the test where Kvrocks is not installed.
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(turns=60)})
    options = ("--people", 1, "--turns", 5, "--cache", 1, "--sizes", 0.2)  # a round must last several clock ticks
    output = run_benchmark("bench.kvrocks", tmp_path / "locomo.json", *options, constants={"bench.kvrocks._ROUNDS": 1})
    assert output.count("| Redis | Kvrocks |") == 2
