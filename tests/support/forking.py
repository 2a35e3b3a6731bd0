"""A program that uses one `Publisher` before and after a fork, as gunicorn and Celery do."""

import subprocess
import sys

_PROGRAM = """
import contextlib, os, sys
from mnemolog.producers import Invalid, MemoryEvent, Publisher

def add():
    return publisher.publish(MemoryEvent(user="ann", text="A note."))

def show(*receipts):
    for outcome in publisher.outcomes(receipts, 120):
        print(outcome.source.offset, flush=True)

with {opening} as publisher:
    show(add())
    queued = add()
    if os.fork() == 0:
        own = add(), add()
        publisher.flush()
        show(*own)
        try:
            publisher.outcome(queued, 120)
        except Invalid as error:
            assert "forked" in str(error)
        else:
            assert queued.heard
        with contextlib.suppress(Invalid):
            queued.placed()  # It must not hang.
        sys.exit()
    assert os.wait()[1] == 0
    show(queued, add())
"""


def publish_across_fork(opening: str) -> list[int]:
    """Run the program with this expression for its publisher; return the offsets of its five commands, sorted."""
    program = [sys.executable, "-c", _PROGRAM.format(opening=opening)]
    done = subprocess.run(program, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    return sorted(map(int, done.stdout.split()))
