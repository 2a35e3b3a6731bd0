"""`mnemolog` with an adjustable clock: `python clocked.py FILE serve …`. The file holds the offset in µs."""

from __future__ import annotations

import sys
import time
from pathlib import Path

from mnemolog.cli.main import main
from mnemolog.process import clock


class SetClock:
    """The current time plus the offset in the file."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def now(self) -> int:
        return time.time_ns() // 1_000 + int(self._file.read_text())


if __name__ == "__main__":
    clock.SteadyClock.now = SetClock(Path(sys.argv[1])).now
    sys.exit(main(sys.argv[2:]))
