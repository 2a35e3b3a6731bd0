"""Programs that publish events, and then end without flushing."""

import subprocess
import sys

EVENTS = 50
_START = """
import asyncio, atexit, gc, multiprocessing, os, sys
late = []
atexit.register(lambda: [work() for work in late])  # This runs after the handlers that are registered later.
from mnemolog import AsyncPublisher, Memory, Publisher, SessionEvent
{setup}
events = [SessionEvent(user="ann", session="s", type="click", body=dict(n=n)) for n in range({count})]
publisher = {opening}

def publish(events):
    for event in events:
        publisher.publish(event)
"""
ENDINGS = {
    "return": "publish(events)",
    "dropped": "publish(events); del publisher; gc.collect()",
    "late handler": "late.append(lambda: publish(events))",
    "fork": "publish(events[:25])\nif os.fork() == 0: publish(events[25:]); sys.exit()\nos.wait()",
    "multiprocessing": (
        "publish(events[:25])\n"
        "child = multiprocessing.get_context('fork').Process(target=publish, args=[events[25:]])\n"
        "child.start(); child.join()"
    ),
    "asyncio": "async def main(): [await publisher.publish(event) for event in events]\nasyncio.run(main())",
}


def publish_and_end(opening: str, ending: str, setup: str = "") -> str:
    """Run a program with this expression for its publisher, and return what it wrote to standard error."""
    program = _START.format(opening=opening, count=EVENTS, setup=setup) + ENDINGS[ending]
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=True).stderr
