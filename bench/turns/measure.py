"""Measure this checkout, optionally alternating with a release on the same work."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.core import resident
from bench.rounds import Cost, Figures, run_rounds
from bench.systems import OURS
from bench.turns.gateway import measure_gateway_peak
from bench.turns.variants import Variant, find_source, write_texts
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.settings import Settings

GROUPS = ("messages", "memories", "gateway")
_ROUNDS = 5
_TURNS_TAKEN = 100
_SEARCH_METHODS = {"first search": "time_first_search", "search after a deletion": "time_search_after_deletion"}
_WRITE_METHODS = {"request": "time_requests", "reply": "time_replies", "import": "time_import"}


def compare_turns(
    locomo: Path, release: str | None, groups: Sequence[str], sizes: Sequence[int], scratch: Path
) -> Figures:
    """Return the costs by work and size, such as `request 1000`, and then by variant."""
    scratch.mkdir()
    write_texts(locomo)
    load_embedder(Settings(data=scratch))  # Choose the precision now, before model runs are cached.
    variants = [Variant(OURS), *([Variant("release", find_source(release))] if release else [])]
    figures: Figures = {}
    for content, measure in (("messages", _measure_messages), ("memories", _measure_memories)):
        for size in sizes if content in groups else ():
            folders = {variant: variant.copy_folder(content, size, scratch) for variant in variants}
            sys.stderr.write(f"Measuring {size:,} {content}.\n")
            figures |= {f"{work} {size}": costs for work, costs in measure(folders).items()}
    if "gateway" in groups:
        sys.stderr.write("Measuring the gateways.\n")
        figures["gateway"] = {
            variant.name: {"MiB": measure_gateway_peak(variant.source, scratch / variant.name)} for variant in variants
        }
    return figures


def _measure_messages(folders: Mapping[Variant, Path]) -> Figures:
    figures = _measure_methods(folders, _SEARCH_METHODS) | _measure_methods(folders, _WRITE_METHODS)
    starts = {variant.name: partial(_time_first_turn, variant, folder) for variant, folder in folders.items()}
    return figures | {"cold turn": run_rounds(starts, _ROUNDS)}


def _measure_memories(folders: Mapping[Variant, Path]) -> Figures:
    return {"search": _measure_methods(folders, {"search": "time_memory_searches"})["search"]}


def _measure_methods(folders: Mapping[Variant, Path], methods: Mapping[str, str]) -> Figures:
    """Measure each method in a new process per variant. The final memory usage is reported as `resident`."""
    with ExitStack() as exits:
        probes = {variant.name: exits.enter_context(variant.start(folder)) for variant, folder in folders.items()}
        figures = {
            work: run_rounds({name: partial(ask, method) for name, ask in probes.items()}, _ROUNDS)
            for work, method in methods.items()
        }
        return figures | {"resident": {name: {"MiB": resident(ask("get_pid"))} for name, ask in probes.items()}}


def _time_first_turn(variant: Variant, folder: Path, round_: int) -> Cost:
    start = time.perf_counter()
    with variant.start(folder) as ask:
        cpu = ask("time_first_turn", _TURNS_TAKEN + round_)
        return {"cpu": cpu, "wall": (time.perf_counter() - start) * 1e3}
