"""Compare mnemolog with what people would use instead: chromadb, mem0, and the stores of LangGraph, OpenAI and Google.

They are installed beside the project's own packages, in `.venv/peers`, because some of them need other versions of the
same libraries.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[1]
PACKAGES = (
    "chromadb==1.5.9",
    "google-adk[db]==2.17.1",
    "langgraph-checkpoint==4.4.1",
    "mem0ai==2.2.1",
    "openai-agents==0.28.0",
)
OURS = ("mnemolog, HTTP", "mnemolog, in the process")
COLUMNS = {"added": "memories/s until found", "searched": "search, p50 ms", "said": "messages/s"}
_LESS_IS_BETTER = {"searched"}


def peers(path: Path) -> dict[str, float]:
    """Return each system's median over all rounds, and how many times as fast mnemolog is in the median round."""
    python = install_peers()
    run = [str(python), "-m", "bench.side_by_side", str(path)]
    rounds = json.loads(subprocess.run(run, cwd=_ROOT, check=True, stdout=subprocess.PIPE).stdout)  # noqa: S603 -- our own
    return {
        f"{COLUMNS[what]}: {name}": value
        for what, systems in rounds.items()
        for name, value in compared(systems, less_is_better=what in _LESS_IS_BETTER).items()
    }


def compared(systems: Mapping[str, list[float]], *, less_is_better: bool) -> dict[str, float]:
    """Return the medians of all systems, and the median ratio of ours to each of the others."""
    found = {name: round(statistics.median(values), 1) for name, values in systems.items()}
    for ours in OURS:
        for name in [name for name in systems if name not in OURS]:
            pairs = zip(systems[ours], systems[name], strict=True)
            ratio = statistics.median(b / a if less_is_better else a / b for a, b in pairs)
            found[f"{ours}, times as fast as {name}"] = round(ratio, 2)
    return found


def install_peers() -> Path:
    """Return the Python that has all of them; the first time, install them."""
    where = Path(sys.prefix) / "peers"
    python, done = where / "bin" / "python", where / "packages"
    wanted = "\n".join(PACKAGES)
    if not done.exists() or done.read_text() != wanted:
        sys.stderr.write("Installing what mnemolog is compared with, once.\n")
        uv = [sys.executable, "-m", "uv"]
        subprocess.run([*uv, "venv", "--quiet", "--clear", "--python", sys.executable, str(where)], check=True)  # noqa: S603
        install = [*uv, "pip", "install", "--quiet", "--python", str(python), "--editable", f"{_ROOT}[embedded]"]
        subprocess.run([*install, *PACKAGES], check=True)  # noqa: S603
        done.write_text(wanted)
    return python
