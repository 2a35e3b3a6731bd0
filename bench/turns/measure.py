"""Let this source, a release and chromadb take turns at the same work."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from importlib.metadata import version
from pathlib import Path

from bench.peers import CHROMADB, install_peers
from bench.rounds import Cost, Figures, run_rounds
from bench.systems import OURS
from bench.turns.gateway import measure_gateway_peak
from bench.turns.variants import CACHE, Variant, find_source, write_texts

RELEASE = "e4da470"
GROUPS = ("messages", "memories", "gateway")
MESSAGE_COUNTS = (1_000, 10_000, 50_000)
MEMORY_COUNTS = (1_000, 10_000)
CHROMA_DEFAULT = "chromadb as it comes"
_ROUNDS = 5
_TURNS_TAKEN = 100
"""The texts of so many turns are left to the warm processes."""
_ONNX_MODEL = "Xenova/all-MiniLM-L6-v2"


def compare_turns(locomo: Path, release: str, groups: Sequence[str], scratch: Path) -> Figures:
    """Return the costs by work and size, such as `warm turn 1000`, and then by variant."""
    scratch.mkdir()
    write_texts(locomo)
    variants = [Variant(OURS), Variant("release", find_source(release))]
    figures: Figures = {}
    if "messages" in groups:
        figures |= _measure_messages(variants, scratch)
    for count in MEMORY_COUNTS if "memories" in groups else ():
        figures[f"search {count}"] = _measure_memories(variants, count, scratch)
    if "gateway" in groups:
        sys.stderr.write("Measuring the gateways.\n")
        figures["gateway"] = {
            variant.name: {"MiB": measure_gateway_peak(variant.source, scratch / variant.name)} for variant in variants
        }
    return figures


def _measure_messages(variants: Sequence[Variant], scratch: Path) -> Figures:
    folders = {
        (variant, count): variant.copy_folder("messages", count, scratch)
        for variant in variants
        for count in MESSAGE_COUNTS
    }
    figures: Figures = {}
    for count in MESSAGE_COUNTS:
        sys.stderr.write(f"Measuring {count:,} messages.\n")
        with ExitStack() as exits:
            probes = {variant.name: exits.enter_context(variant.start(folders[variant, count])) for variant in variants}
            for work, method in (
                ("first search", "time_first_search"),
                ("search after a deletion", "time_search_after_deletion"),
                ("warm turn", "time_warm_turns"),
            ):
                turns = {name: partial(ask, method) for name, ask in probes.items()}
                figures[f"{work} {count}"] = run_rounds(turns, _ROUNDS)
    # The sizes take turns as well, because they are compared with each other.
    sys.stderr.write("Measuring new processes.\n")
    starts = {
        f"{variant.name} {count}": partial(_time_first_turn, variant, folder)
        for (variant, count), folder in folders.items()
    }
    smallest = f"{OURS} {MESSAGE_COUNTS[0]}"
    costs = run_rounds(starts, _ROUNDS, reference=smallest)
    for count in MESSAGE_COUNTS:
        figures[f"cold turn {count}"] = {variant.name: costs[f"{variant.name} {count}"] for variant in variants}
    return figures


def _time_first_turn(variant: Variant, folder: Path, round_: int) -> Cost:
    start = time.perf_counter()
    with variant.start(folder) as ask:
        cpu = ask("time_first_turn", _TURNS_TAKEN + round_)
        return {"cpu": cpu, "wall": (time.perf_counter() - start) * 1e3}


def _measure_memories(variants: Sequence[Variant], count: int, scratch: Path) -> dict[str, Cost]:
    sys.stderr.write(f"Measuring {count:,} memories.\n")
    python = install_peers((CHROMADB, f"onnxruntime=={version('onnxruntime')}"), "chromadb")
    chroma = Variant("chromadb", kind="chromadb", python=python)
    folders = {variant: variant.copy_folder("memories", count, scratch) for variant in (*variants, chroma)}
    folders[replace(chroma, name=CHROMA_DEFAULT)] = chroma.copy_folder("memories", count, scratch)
    with ExitStack() as exits:
        probes = {variant.name: exits.enter_context(variant.start(folder)) for variant, folder in folders.items()}
        probes[CHROMA_DEFAULT]("use_own_embedder", str(_fetch_chroma_model()))
        return run_rounds({name: partial(ask, "time_memory_searches") for name, ask in probes.items()}, _ROUNDS)


def _fetch_chroma_model() -> Path:
    """Return a folder with chromadb's default model, laid out as after chromadb's own download."""
    from huggingface_hub import snapshot_download

    models = CACHE / "chromadb-model"
    if not (models / "onnx" / "model.onnx").exists():
        files = Path(snapshot_download(_ONNX_MODEL, allow_patterns=["*.json", "vocab.txt", "onnx/model.onnx"]))
        shutil.copytree(files, models / "onnx", ignore=shutil.ignore_patterns("onnx"), dirs_exist_ok=True)
        shutil.copy(files / "onnx" / "model.onnx", models / "onnx")
    return models
