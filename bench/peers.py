"""Compare mnemolog with the alternatives: chromadb, mem0 and OpenAI's SQLiteSession.

They are installed separately in `.venv/peers`, because some need different versions of our dependencies.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from bench.rounds import Figures

_ROOT = Path(__file__).resolve().parents[1]
CHROMADB = "chromadb==1.5.9"
PACKAGES = (CHROMADB, "mem0ai==2.2.1", "openai-agents==0.28.0")
SIZES = (1_000, 10_000)


def compare_peers(size: int, path: Path) -> dict[str, Figures]:
    """Return the figures for `size` memories, by number of people."""
    command = [str(install_peers()), "-m", "bench.side_by_side", str(path), str(size)]
    return dict(json.loads(subprocess.check_output(command, cwd=_ROOT)))  # noqa: S603 -- our own


def install_peers(packages: Sequence[str] = PACKAGES, folder: str = "peers") -> Path:
    """Return the Python interpreter that has the peers, installing them on first use."""
    where = Path(sys.prefix) / folder
    python, marker_file = where / "bin" / "python", where / "packages"
    requirements = "\n".join(packages)
    if not marker_file.exists() or marker_file.read_text() != requirements:
        sys.stderr.write("Installing what mnemolog is compared with, once.\n")
        uv = [sys.executable, "-m", "uv"]
        subprocess.run([*uv, "venv", "--quiet", "--clear", "--python", sys.executable, str(where)], check=True)  # noqa: S603
        install = [*uv, "pip", "install", "--quiet", "--python", str(python), "--editable", f"{_ROOT}[embedded]"]
        subprocess.run([*install, *packages], check=True)  # noqa: S603
        marker_file.write_text(requirements)
    return python
