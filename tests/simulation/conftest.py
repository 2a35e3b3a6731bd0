"""`make simulate ARGS="--seed N"` reruns one simulation, and `--runs N` runs N (550 in `make test-all`).

The seeds are fixed, so results depend only on the commit. With `--nightly NUMBER`, all but the first 50 seeds are
derived from that number, to look for new bugs.
"""

from __future__ import annotations

import os

import pytest

RUNS = 550
_BLOCK = 50
"""The maximum number of simulations per test, because each test has a time limit."""
_SEEDS_OF_A_NIGHT = 1_000_000


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options. SIMULATION_SEED and SIMULATION_RUNS are the equivalent environment variables."""
    group = parser.getgroup("simulation")
    group.addoption("--seed", type=int, help="run only the simulation with this seed")
    group.addoption("--runs", type=int, help="run so many simulations")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize each test with blocks of seeds, or with a single seed when reproducing a failure."""
    if "seeds" not in metafunc.fixturenames:
        return
    if (seed := _asked(metafunc.config, "seed")) is not None:
        metafunc.parametrize("seeds", [range(seed, seed + 1)], ids=[f"seed {seed}"])
        return

    runs = _asked(metafunc.config, "runs") or RUNS
    first_of_the_night = (metafunc.config.getoption("--nightly") or 0) * _SEEDS_OF_A_NIGHT
    blocks = {}
    for start in range(0, runs, _BLOCK):
        stop = min(start + _BLOCK, runs)
        offset = first_of_the_night if start else 0
        blocks[f"worlds {start}-{stop - 1}"] = range(offset + start, offset + stop)
    metafunc.parametrize("seeds", blocks.values(), ids=blocks.keys())


def _asked(config: pytest.Config, name: str) -> int | None:
    given = config.getoption(f"--{name}", None)
    text = os.environ.get(f"SIMULATION_{name.upper()}")
    return given if given is not None else int(text) if text else None
