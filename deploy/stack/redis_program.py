"""Find a Redis server on the PATH, or download Debian's with apt.

Downloaded packages are unpacked into `.stack` rather than installed, so root is not required.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from deploy.stack.fetching import lock_download
from deploy.stack.kafka import CannotStart

FOLDER = Path(__file__).parents[2] / ".stack" / "redis"
_PACKAGES = ("redis-server", "redis-tools", "libjemalloc2", "liblzf1")
_NAME = "redis-server"


@cache
def redis_program(*, tls: bool = False) -> Path:
    """Return the path of a Redis server, with TLS support if requested. Raises CannotStart."""
    on_path = shutil.which(_NAME)
    if on_path and (not tls or _supports_tls(Path(on_path))):
        return Path(on_path)
    unpacked = FOLDER / _NAME
    if not unpacked.exists():
        with lock_download(FOLDER):
            if not unpacked.exists():
                _fetch(f"{on_path} was built without TLS" if on_path else f"there is no {_NAME} on the path")
    if not _supports_tls(unpacked):
        message = f"the Redis in {FOLDER} does not start here"
        raise CannotStart(message)
    return unpacked


def _supports_tls(program: Path) -> bool:
    """Return whether a Redis executable was built with TLS support.

    We start it with all ports disabled. A build with TLS accepts `--tls-port`, and then exits because it has nowhere to
    listen. A build without TLS fails earlier, on the unknown option.
    """
    command = [program, "--port", "0", "--tls-port", "0", "--save", ""]
    process = subprocess.run(command, capture_output=True, text=True, check=False, timeout=20)
    return "not listen anywhere" in process.stdout


def _fetch(reason: str) -> None:
    """Unpack the packages, and write a script that starts the server with their libraries."""
    apt = shutil.which("apt-get")
    unpack = shutil.which("dpkg-deb")
    if apt is None or unpack is None:
        message = f"{reason}, and no apt-get to download it: install Redis, and the tests that need it will run"
        raise CannotStart(message)
    with tempfile.TemporaryDirectory(dir=FOLDER.parent, prefix="redis-") as temporary:
        folder, tree = Path(temporary), Path(temporary, "tree")
        _download(apt, folder, reason)
        for archive in folder.glob("*.deb"):
            subprocess.run([unpack, "-x", archive, tree], check=True)
        libraries = next((tree / "usr" / "lib").glob("*-linux-gnu*")).relative_to(tree)
        script = tree / _NAME
        script.write_text(
            f'#!/bin/sh\nhere=$(dirname "$0")\nLD_LIBRARY_PATH="$here/{libraries}" exec "$here/usr/bin/{_NAME}" "$@"\n'
        )
        script.chmod(0o755)
        # Rename the folder atomically, because other processes check for it without the lock.
        tree.rename(FOLDER)


def _download(apt: str, folder: Path, reason: str) -> None:
    """Download the packages. If that fails, retry with private package lists, because new machines have none."""
    lists = [
        "-o",
        f"Dir::State={folder}/state",
        "-o",
        f"Dir::Cache={folder}/cache",
        "-o",
        "Dir::State::status=/dev/null",
    ]
    for options in ([], lists):
        if options:
            (folder / "state" / "lists" / "partial").mkdir(parents=True)
            (folder / "cache" / "archives" / "partial").mkdir(parents=True)
            subprocess.run([apt, *options, "update"], cwd=folder, capture_output=True, check=False, timeout=120)
        command = [apt, *options, "download", *_PACKAGES]
        process = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=120)
        if not process.returncode:
            return
    message = f"{reason}, and apt-get could not download it: {process.stderr.strip()[-300:]}"
    raise CannotStart(message)
