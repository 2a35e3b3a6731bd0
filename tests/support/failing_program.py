"""A program that reads and writes a folder while one failure happens: `python -m ... FOLDER FAILURE NAME`.

It prints a line of JSON for each thing that it learns: `{"read": texts}`, `{"acknowledged": text}`, or
`{"uncertain": text}` for a write that raised an error. Any error other than the product's own ends it with a traceback.
"""

import json
import os
import resource
import signal
import sys
import time
from contextlib import suppress

from mnemolog import Memory
from mnemolog.client import MnemologError

FAILURES = ("kill", "full disk", "disk fills up", "read-only disk", "clock set back")
"""For a read-only disk, the caller must remove the folder's write permissions."""


def report(**fields):
    print(json.dumps(fields), flush=True)  # noqa: T201


def fill_disk():
    """Let no file of this process grow."""
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))


def write(memory, text):
    try:
        memory.add(text, user="ann")
    except MnemologError:
        report(uncertain=text)
    else:
        report(acknowledged=text)


def main(folder, failure, name):
    if failure == "full disk":
        fill_disk()
    elif failure == "clock set back":
        read_time = time.time_ns
        time.time_ns = lambda: read_time() - 3_600 * 10**9

    with suppress(MnemologError), Memory(folder, model="hashing", patience=1) as memory:
        with suppress(MnemologError):
            report(read=[entry.text for entry in memory.list(user="ann")])
        write(memory, f"{name} write")

        if failure == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        elif failure == "disk fills up":
            fill_disk()
            write(memory, f"{name} write on the full disk")


if __name__ == "__main__":
    main(*sys.argv[1:])
