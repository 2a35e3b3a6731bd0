"""Measure what an expired message or event leaves in the log, and the CPU time of its sweep.

    python -m bench.residue [--events] [--conversations 400] [--due 10] [--users 40] [--beside CHECKOUT]

With `--events`, sessions replace conversations, and session and space erasures are also counted.

The conversations are interleaved in a folder, and swept a month later. The records are the same as on Kafka, so they
are measured in Kafka's encoding, uncompressed and without tombstones, which compaction removes. CPU time covers the
sweeper, sequencer and projector. `--beside` measures another release in alternating rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from unittest import mock

from kafka.record.default_records import DefaultRecordBatchBuilder

from bench.retention import Bench, make_sweeper, print_figure
from mnemolog.domain.aggregates.message import AddMessage, Conversation, NewMessage
from mnemolog.domain.aggregates.policy import RetentionChange, SetRetention, Tenant
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock, setup
from mnemolog.server.data_folder import FolderFiles

ROUNDS = 3


def make_event(session: int, users: int) -> Command:
    """Return the command that appends an event to the session with this number."""
    # Imported here, so that messages can still be compared with releases that have no named sessions.
    from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner

    event = AgentEvent(session=f"order {session}", agent="bot", type="scanned", body={"parcel": "ZX81"})
    return AddEvent(target=EventOwner(user=f"user {session % users}"), parts=(event,))


async def fill(bench: Bench, options: argparse.Namespace) -> None:
    """Set a 30-day policy, and write to all conversations or sessions in turn."""
    await bench.say(SetRetention(target=Tenant(), parts=(RetentionChange(message_days=30),)))
    if options.events:
        await bench.all([make_event(number, options.users) for number in range(options.conversations)] * options.due)
        return

    chats = [
        Conversation(agent="bot", invoker=f"user {number % options.users}", group=f"chat {number}")
        for number in range(options.conversations)
    ]
    message = NewMessage(role="USER", content="Where is my parcel?")
    await bench.all(AddMessage(target=chat, parts=(message,)) for chat in chats * options.due)


async def count_erasure_bytes(data: Path) -> int:
    """Return the size of a folder's erasures when encoded as Kafka records."""
    log = FolderFiles(data).log()
    size = offset = 0
    while records := await log.facts(0, offset, 1_000):
        for record in records:
            if record.value and ".erased." in record.headers.get("ce_type", ""):
                headers = [(name, value.encode()) for name, value in record.headers.items()]
                size += DefaultRecordBatchBuilder.size_of(record.key.encode(), record.value, headers)
        offset = records[-1].offset + 1
    await log.close()
    return size


async def measure(data: Path, options: argparse.Namespace) -> dict[str, float]:
    """Return the figures for each expired message or event. Raises RuntimeError unless all have expired."""
    bench = Bench(data)
    bench.core.start()
    try:
        await fill(bench, options)
        with mock.patch.object(clock.SteadyClock, "now", return_value=clock.now() + 31 * DAY):
            started = time.process_time()
            report = await make_sweeper(bench, bench.core.commands.propose).sweep(clock.now())
            seconds = time.process_time() - started
    finally:
        bench.core.stop()

    if report.total != options.conversations * options.due:
        raise RuntimeError(report)
    size = await count_erasure_bytes(data)
    return {"bytes in the facts": size / report.total, "CPU µs of the sweep": 1e6 * seconds / report.total}


def measure_in(checkout: Path) -> dict[str, float]:
    """Run this file against a checkout, and return its figures."""
    command = [sys.executable, "-P", __file__, *sys.argv[1:], "--once"]
    output = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout)})  # noqa: S603 -- this file
    return dict(json.loads(output))


def main() -> None:
    """Read the options, and print the medians."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--events", action="store_true", help="measure events in sessions")
    parser.add_argument("--conversations", type=int, default=400)
    parser.add_argument("--due", type=int, default=10, help="messages per conversation, or events per session")
    parser.add_argument("--users", type=int, default=40)
    parser.add_argument("--beside", type=Path, help="a checkout of another release")
    parser.add_argument("--once", action="store_true", help="print one round as JSON")
    options = parser.parse_args()

    if options.once:
        setup.set_up()
        with tempfile.TemporaryDirectory() as folder:
            json.dump(asyncio.run(measure(Path(folder), options)), sys.stdout)
        return

    checkouts = [Path(__file__).parents[1], *filter(None, [options.beside])]
    rounds = [[measure_in(checkout) for checkout in checkouts] for _ in range(ROUNDS)]
    for name in rounds[0][0]:
        own, *others = (statistics.median(figures[name] for figures in runs) for runs in zip(*rounds, strict=True))
        comparison = "".join(f", against {other:,.0f}: {own / other:.2f} times" for other in others)
        print_figure(f"{name}, for each {'event' if options.events else 'message'}", f"{own:,.0f}{comparison}")


if __name__ == "__main__":
    main()
