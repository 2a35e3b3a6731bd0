"""Run a benchmark in a subprocess, at a tiny size.

Most sizes are constants in the benchmarks, because results are only comparable at the same size. Tests override these
constants by name.
"""

import ast
import json
import os
import pkgutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from tests.support.java import tune_java

ROOT = Path(__file__).parents[2]


def run_benchmark(module, *arguments, constants=None, exit_codes=(0,), **settings):
    """Run `python -m MODULE` and return its output.

    `constants` overrides values by dotted name, and `settings` become `MNEMOLOG_*` variables.
    """
    command = [sys.executable, "-m", __name__, module, repr(constants or {}), *map(str, arguments)]
    environment = os.environ | {f"MNEMOLOG_{name.upper()}": str(value) for name, value in settings.items()}
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode in exit_codes, result.stdout[-2_000:] + result.stderr[-4_000:]
    return result.stdout


def run_part(part, folder, *arguments, constants=None, **settings):
    """Run one part of `make bench` against copies of the results files, and return its measurements."""
    copies = {
        "bench.__main__.RESULTS": ROOT / "bench/results.json",
        "bench.page.PAGE": ROOT / "docs/reference/measurements.md",
    }
    for original in copies.values():
        (folder / original.name).write_bytes(original.read_bytes())
    paths = {name: str(folder / original.name) for name, original in copies.items()}
    run_benchmark("bench.__main__", part, "--note", "tiny", *arguments, constants=paths | (constants or {}), **settings)
    results = json.loads((folder / "results.json").read_bytes()).values()
    (figures,) = (result["figures"] for result in results if result["machine"].get("note") == "tiny")
    return figures


def require_peers(*arguments):
    """Install the products that a benchmark compares against, or skip the test if the download fails."""
    from bench.peers import install_peers

    try:
        install_peers(*arguments)
    except subprocess.CalledProcessError:
        pytest.skip("the peers of a benchmark could not be installed")


def read_table(output):
    """Parse a Markdown table into a dict of rows, keyed by the first cell and then by column heading."""
    rows = [[cell.strip() for cell in line[1:-1].split("|")] for line in output.splitlines() if line.startswith("|")]
    return {row[0]: dict(zip(rows[0][1:], row[1:], strict=True)) for row in rows[2:]}


def _override(name, value):
    owner_name, _, attribute = name.rpartition(".")
    owner = pkgutil.resolve_name(owner_name)
    setattr(owner, attribute, type(getattr(owner, attribute))(value))


if __name__ == "__main__":
    tune_java()
    module_name, overrides = sys.argv.pop(1), sys.argv.pop(1)
    for override in ast.literal_eval(overrides).items():
        _override(*override)
    sys.exit(import_module(module_name).main())
