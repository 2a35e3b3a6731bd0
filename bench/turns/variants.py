"""The versions being compared, each with its own source, filled folders and processes."""

from __future__ import annotations

import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.recall.data import read_chats

ROOT = Path(__file__).resolve().parents[2]
CACHE = ROOT / "build" / "bench"
_TEXTS = CACHE / "texts.json"
_PROBE = Path(__file__).with_name("probe.py")

Ask = Callable[..., Any]


def write_texts(locomo: Path) -> None:
    """Write LoCoMo's turns and questions to a file for the probes."""
    chats = [chat for tuning in (True, False) for chat in read_chats(locomo, tuning=tuning)]
    messages = [
        {"role": turn.role, "name": turn.name, "text": turn.text, "created": turn.created.isoformat()}
        for chat in chats
        for turn in chat.turns
    ]
    questions = list(
        dict.fromkeys(
            question for question, _ in reversed(chats[0].questions + chats[1].questions + chats[2].questions)
        )
    )
    CACHE.mkdir(parents=True, exist_ok=True)
    _TEXTS.write_text(json.dumps({"messages": messages, "questions": questions}), "utf-8")


def find_source(release: str) -> Path:
    """Return the source of a release, which is a folder or a commit of this repository."""
    if (Path(release) / "mnemolog").is_dir():
        return Path(release).resolve()
    archive = subprocess.run(["git", "archive", release], cwd=ROOT, capture_output=True, check=False)  # noqa: S603, S607
    if archive.returncode:
        message = f"--release: {release} is neither a folder with mnemolog's source nor a commit of this repository"
        raise SystemExit(message)
    source = CACHE / "sources" / hashlib.sha256(archive.stdout).hexdigest()[:12]
    if not source.exists():
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
            files.extractall(source.with_suffix(".part"))  # noqa: S202 -- our own repository
        source.with_suffix(".part").rename(source)
    return source


def _digest_storage(source: Path) -> str:
    """Return a digest of the texts and of the code that builds a folder's indexes."""
    files = [_TEXTS, *sorted((source / "projections").rglob("*.py"))]
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


@dataclass(frozen=True)
class Variant:
    """A version to measure. Its probes import mnemolog from `source`."""

    name: str
    source: Path = ROOT

    def copy_folder(self, content: str, size: int, scratch: Path) -> Path:
        """Return a fresh copy of a folder with `size` messages or memories. The original is filled once and cached."""
        folders = CACHE / "folders" / self.name
        digest = _digest_storage(self.source)
        for outdated in {*folders.glob("*")} - {folders / digest}:
            shutil.rmtree(outdated)
        filled = folders / digest / f"{content}-{size}"
        if not filled.exists():
            sys.stderr.write(f"Filling a folder of {self.name} with {size:,} {content}, once.\n")
            unfinished = filled.with_suffix(".part")
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir(parents=True)
            with self.start(unfinished, str(CACHE / f"{self.name}-outputs.pickle")) as ask:
                ask(f"fill_{content}", size)
            unfinished.rename(filled)
        return Path(shutil.copytree(filled, tempfile.mkdtemp(dir=scratch), dirs_exist_ok=True))

    @contextmanager
    def start(self, folder: Path, *options: str) -> Iterator[Ask]:
        """Run a probe on a folder, with default settings and cached bytecode, as in a real installation."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if name == "MNEMOLOG_MODELS" or not name.startswith(("MNEMOLOG_", "PYTHON"))
        }
        environment |= {"PYTHONPATH": str(self.source), "PYTHONPYCACHEPREFIX": str(CACHE / "bytecode")}
        environment["ORT_DISABLE_TELEMETRY"] = "1"  # A probe may import ONNX Runtime before mnemolog sets this.
        command = [sys.executable, "-P", str(_PROBE), str(folder), str(_TEXTS), *options]
        with subprocess.Popen(  # noqa: S603 -- our own
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, cwd=CACHE, text=True
        ) as process:

            def ask(*request: object) -> Any:
                assert process.stdout
                print(json.dumps(request), file=process.stdin, flush=True)
                if not (answer := process.stdout.readline()):
                    message = f"the probe of {self.name} has ended during {request[0]}"
                    raise SystemExit(message)
                return json.loads(answer)

            yield ask
