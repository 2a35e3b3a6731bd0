"""Programs that publish events, and then end without flushing."""

import signal
import subprocess
import sys
from typing import NamedTuple

EVENTS = 50
_START = """
import asyncio, atexit, gc, logging.handlers, multiprocessing, os, signal, sys, threading, time
late = []
atexit.register(lambda: [work() for work in late])  # This runs after the handlers that are registered later.
{importing}
import mnemolog
{setup}
def connect():
    from mnemolog import Memory, Publisher
    return {opening}

def connect_async():
    from mnemolog import AsyncMemory as Memory, AsyncPublisher as Publisher
    return {opening}

def list_events(numbers):
    for n in numbers:
        body = dict(mark=f"{name}-{{n}}.")
        # The event after the last reuses the first one's key, and is rejected.
        yield mnemolog.SessionEvent(user="ann", session="{name}", type="click", body=body), f"{name}-{{n % {count}}}"

def publish(publisher, numbers=range({count} + {rejected})):
    for event, key in list_events(numbers):
        publisher.publish(event, key=key)

async def publish_async(publisher):
    for event, key in list_events(range({count} + {rejected})):
        await publisher.publish(event, key=key)

def run_in_thread(work):
    thread = threading.Thread(target=work)
    thread.start()
    thread.join()

fork = multiprocessing.get_context("fork")
FIRST, REST = range(1, 25), [0, *range(25, {count} + {rejected})]
"""


class Ending(NamedTuple):
    """The end of a program, and the status with which it must exit."""

    program: str
    status: int = 0
    importing: str = ""


_TERMINATED = -signal.SIGTERM
_IN_THREAD = "importer = threading.Thread(target=__import__, args=['mnemolog']); importer.start(); importer.join()"
ENDINGS = {
    "return": Ending("publish(connect())"),
    "exception": Ending("publisher = connect(); publish(publisher); sys.exit(3)", 3),
    "dropped": Ending("publish(connect()); gc.collect()"),
    "asyncio": Ending("asyncio.run(publish_async(connect_async()))"),
    "late handler": Ending("p = connect(); publish(p, FIRST); late.append(lambda: publish(p, REST))"),
    "late async handler": Ending("p = connect_async(); late.append(lambda: asyncio.run(publish_async(p)))"),
    "buffered log": Ending(
        "p = connect(); target = logging.Handler(); target.emit = lambda _: publish(p)\n"
        "logging.getLogger('app').addHandler(logging.handlers.MemoryHandler(9, target=target))\n"
        "logging.getLogger('app').warning('done')"
    ),
    "fork": Ending("p = connect(); publish(p, FIRST)\nif os.fork() == 0: publish(p, REST); sys.exit()\nos.wait()"),
    "os._exit": Ending("publish(connect()); os._exit(4)", 4),
    "job": Ending("p = connect()\nif os.fork() == 0: publish(p); os._exit(0)\nos.wait()"),
    "multiprocessing": Ending(
        "p = connect(); publish(p, FIRST); child = fork.Process(target=publish, args=[p, REST])\n"
        "child.start(); child.join()"
    ),
    "pool": Ending(
        "p = connect()\ndef work(numbers): publish(p, numbers)\n"
        "with fork.Pool(2) as pool: pool.map(work, [FIRST, REST])"
    ),
    "daemon": Ending(
        "p = connect(); done = fork.Event()\n"
        "fork.Process(target=lambda: (publish(p), done.set(), time.sleep(200)), daemon=True).start(); done.wait()"
    ),
    "sigterm": Ending("publish(connect()); os.kill(os.getpid(), signal.SIGTERM); print('alive')", _TERMINATED),
    "sigterm with a thread": Ending(
        "run_in_thread(lambda: publish(connect())); os.kill(os.getpid(), signal.SIGTERM); print('alive')", _TERMINATED
    ),
    "sigterm after an import in a thread": Ending(
        "publish(connect()); os.kill(os.getpid(), signal.SIGTERM); time.sleep(200)", _TERMINATED, _IN_THREAD
    ),
    "pool after an import in a thread": Ending(
        "p = connect(); publish(p, FIRST)\ndef work(numbers): publish(p, numbers)\n"
        "with fork.Pool(2) as pool: pool.map(work, [REST])",
        importing=_IN_THREAD,
    ),
    "own handler after an import in a thread": Ending(
        "publish(connect()); signal.signal(signal.SIGTERM, lambda *_: sys.exit(5)); signal.raise_signal(15)",
        5,
        _IN_THREAD,
    ),
    "own handler in a child after an import in a thread": Ending(
        "publish(connect()); signal.signal(signal.SIGTERM, lambda *_: os._exit(5))\n"
        "os.fork() or signal.raise_signal(15)\nsys.exit(os.waitstatus_to_exitcode(os.wait()[1]))",
        5,
        _IN_THREAD,
    ),
    # uvicorn imports the program while its own handler is set, and raises the signal again after shutting down.
    "sigterm raised again": Ending(
        "signal.signal(signal.SIGTERM, print); run_in_thread(lambda: publish(connect()))\n"
        "signal.signal(signal.SIGTERM, signal.SIG_DFL); signal.raise_signal(signal.SIGTERM); print('alive')",
        _TERMINATED,
    ),
    # The tests may run under `nohup`, which ignores the signal.
    "sighup": Ending(
        "signal.signal(signal.SIGHUP, signal.SIG_DFL); run_in_thread(lambda: publish(connect()))\n"
        "signal.raise_signal(signal.SIGHUP); print('alive')",
        -signal.SIGHUP,
    ),
    "sighup after an import in a thread": Ending(
        "publish(connect()); os.kill(os.getpid(), signal.SIGHUP); time.sleep(200)",
        -signal.SIGHUP,
        f"signal.signal(signal.SIGHUP, signal.SIG_DFL); {_IN_THREAD}",
    ),
    "own handler": Ending(
        "signal.signal(signal.SIGTERM, lambda *_: sys.exit(5)); publish(connect()); signal.raise_signal(15)", 5
    ),
}


def run_program(opening, program, setup="", *, name="s", rejected=0, importing=""):
    """Run a program in which `connect` returns this expression. Return the completed process."""
    start = _START.format(opening=opening, count=EVENTS, setup=setup, name=name, rejected=rejected, importing=importing)
    text = start + program
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", text]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)


def publish_and_end(opening, ending, setup="", **options):
    """Publish `EVENTS` events and end in this way. Return what the program wrote to standard error."""
    ended = run_program(opening, ENDINGS[ending].program, setup, importing=ENDINGS[ending].importing, **options)
    assert (ended.returncode, ended.stdout) == (ENDINGS[ending].status, ""), ended.stderr
    return ended.stderr
