"""`mnemolog topics dead-letters`: print which records were rejected, why, and who sent them."""

from __future__ import annotations

import argparse
import json
import sys
from contextlib import aclosing

from mnemolog.cli.terminal.tables import escape_controls
from mnemolog.domain.inbox import Sender
from mnemolog.domain.values.times import to_text
from mnemolog.domain.values.topics import DEAD_LETTERS
from mnemolog.workers.inbox.senders import Letter, find_senders
from mnemolog.workers.log.kafka_cluster import Cluster
from mnemolog.workers.log.kafka_records import decode_dead_letter
from mnemolog.workers.log.kafka_tail import tail_topic
from mnemolog.workers.log.kafka_topics import inspect

DEAD_LETTER_EPILOG = """\
The source, tenant and type are read from the rejected record, so they are known
only while Kafka keeps it (by default 7 days; dead letters are kept for 30).
They are what the record claims, and nothing has verified them. In JSON, an
unknown one is null.

Nothing is retried. The publisher corrects its event and sends it again.
"""


async def print_dead_letters(kafka: Cluster, options: argparse.Namespace) -> int:
    """Print the newest dead letters, oldest first. Raises Unavailable."""
    letters = await _read_letters(kafka, options.last)
    senders = await find_senders(kafka, [letter for letter, _ in letters])

    for letter, reason in letters:
        fields = {"time": to_text(letter.timestamp * 1_000), "record": letter.key, "reason": reason}
        if options.json:
            line = json.dumps(fields | senders.get(letter, Sender())._asdict())
        else:
            line = "  ".join([*fields.values(), _describe_sender(senders.get(letter))])
        sys.stdout.write(f"{escape_controls(line)}\n")
    return 0


async def _read_letters(kafka: Cluster, count: int) -> list[tuple[Letter, str]]:
    """Return the newest dead letters, each with its reason."""
    await inspect(kafka, frozenset({DEAD_LETTERS}))
    async with aclosing(tail_topic(kafka, DEAD_LETTERS, count)) as pages:
        records = await anext(pages)

    letters = []
    for record in records:
        if dead_letter := decode_dead_letter(record):
            letters.append((Letter(dead_letter.key, record.timestamp), dead_letter.reason))
        else:
            place = f"{DEAD_LETTERS}@{record.partition}@{record.offset}"
            sys.stderr.write(f"skipped {place}, which is not a dead letter\n")
    return letters


def _describe_sender(sender: Sender | None) -> str:
    if sender is None:
        return "(the record is no longer available)"

    # The values are quoted, so that none can pass for another field.
    claims = [f"{name}={json.dumps(text, ensure_ascii=False)}" for name, text in sender._asdict().items() if text]
    return " ".join(claims) or "(the record names no sender)"
