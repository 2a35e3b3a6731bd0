"""The benchmarks of Kafka and Redis run at a tiny size, and give a figure. No figure is judged."""

import sys

import pytest

from tests.support import bench_data
from tests.support.benchmarks import run_benchmark, run_part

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


def test_turns_prints_the_memory_of_a_gateway(tmp_path):
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo()})
    constants = {
        "bench.turns.gateway._CONVERSATIONS": 2,
        "bench.turns.variants.CACHE": str(tmp_path),
        "bench.turns.variants._TEXTS": str(tmp_path / "texts.json"),
    }
    options = ("--locomo", tmp_path / "locomo.json", "--only", "gateway")
    assert "MiB" in run_benchmark("bench.__main__", "turns", *options, constants=constants, model="hashing")
