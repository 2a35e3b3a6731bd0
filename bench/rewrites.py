"""Measure write stalls in a large folder while guests erase and exit, and during the nightly rewrite.

    python -m bench.rewrites [--megabytes 500] [--guests 5]

This process holds the folder. The writer is a separate program that runs turns with the `hashing` model and never
retries. The exit code is 1 if a write fails.
"""

from __future__ import annotations

import argparse
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import NamedTuple

from bench.filling import sentences
from mnemolog import Memory
from mnemolog.client import MnemologError
from mnemolog.server.data_folder import FolderFiles
from mnemolog.settings.nightly import LastRunFile
from mnemolog.workers.log.sqlite import scrub as sqlite_scrub

_MESSAGE_SENTENCES = 2_000
_QUIET_SECONDS = 5.0
_PAUSE_SECONDS = 0.05


class Turn(NamedTuple):
    """A turn's start time, duration and error, if any."""

    begun_at: float
    seconds: float
    error: str


def fill_folder(folder: Path, megabytes: float, guests: int) -> None:
    """Fill the database to size with long messages, and add one memory for each guest to erase."""
    text = " ".join(sentences(_MESSAGE_SENTENCES, seed=1))
    with Memory(folder, model="hashing") as memory:
        for number in range(guests):
            memory.add("Likes tea.", user=f"leaving-{number}")
        for number in count():
            if (folder / "mnemolog.db").stat().st_size >= megabytes * 1e6:
                return
            memory.conversation("files", user=f"other-{number}").add("tool", text)


def take_turns(folder: Path, started: Path, stop: Path) -> list[Turn]:
    """Create the file `started`, then run turns until the file `stop` exists."""
    turns = []
    with Memory(folder, model="hashing", patience=0) as memory:
        started.touch()
        for number in count():
            if stop.exists():
                break

            begun_at, error = time.time(), ""
            try:
                talk = memory.conversation(f"chat-{number}", user=f"writer-{number % 50}")
                talk.begin_turn("Which tea shall I buy?").finish("Assam.")
            except MnemologError as failure:
                error = str(failure)
            turns.append(Turn(begun_at, time.time() - begun_at, error))
            time.sleep(_PAUSE_SECONDS)
    return turns


def forget_and_exit(folder: Path, user: str) -> None:
    """Erase a person as a guest of the folder."""
    with Memory(folder, model="hashing") as memory:
        memory.forget(user=user)


def run_guests(folder: Path, guests: int) -> None:
    """Run a series of programs that each erase a person and exit."""
    for number in range(guests):
        guest = multiprocessing.get_context("spawn").Process(target=forget_and_exit, args=(folder, f"leaving-{number}"))
        guest.start()
        guest.join()
        if guest.exitcode:
            message = "a guest has failed"
            raise RuntimeError(message)


def pass_night(folder: Path) -> None:
    """Make the holder think that a night has passed since its last rewrite, and wait for the rewrite."""
    LastRunFile(folder / "last-rewrite").write(1)
    with closing(FolderFiles(folder).connection()) as database:
        wait_until(lambda: not sqlite_scrub.needs_rewrite(database))


def wait_until(is_true: Callable[[], bool]) -> None:
    """Poll a condition."""
    while not is_true():
        time.sleep(_PAUSE_SECONDS)


def measure(scratch: Path, megabytes: float, guests: int) -> dict[str, list[Turn]]:
    """Return the writer's turns in each phase."""
    folder, started, stop = scratch / "memory", scratch / "started", scratch / "stop"
    fill_folder(folder, megabytes, guests)

    phases: dict[str, Callable[[], None]] = {
        "nothing else": lambda: time.sleep(_QUIET_SECONDS),
        "guests erase and exit": lambda: run_guests(folder, guests),
        "the night's rewrite": lambda: pass_night(folder),
    }
    periods = {}
    with Memory(folder, model="hashing"), ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        writing = pool.submit(take_turns, folder, started, stop)
        try:
            wait_until(lambda: started.exists() or writing.done())
            for name, run_phase in phases.items():
                begun_at = time.time()
                run_phase()
                periods[name] = (begun_at, time.time())
        finally:
            stop.touch()
        turns = writing.result()

    return {name: [turn for turn in turns if start <= turn.begun_at < end] for name, (start, end) in periods.items()}


def main(arguments: Sequence[str] | None = None) -> int:
    """Print a line for each phase."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=float, default=500)
    parser.add_argument("--guests", type=int, default=5)
    options = parser.parse_args(arguments)

    with tempfile.TemporaryDirectory() as scratch:
        phases = measure(Path(scratch), options.megabytes, options.guests)

    errors = []
    for name, turns in phases.items():
        failures = [turn.error for turn in turns if turn.error]
        longest = max((turn.seconds for turn in turns), default=0.0)
        sys.stdout.write(f"{name}: {len(turns)} turns, {len(failures)} failed, the longest took {longest:.2f} s\n")
        errors += failures
    for error in errors:
        sys.stderr.write(f"{error}\n")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
