"""Send a file of commands with a `Publisher`. This is a separate program, so that its memory can be measured."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

from bench.team.data import PUBLISHER, TENANT, read_third
from mnemolog import MemoryEvent, Publisher, SessionEvent, TurnEvent
from mnemolog.domain.values.outcomes import Accepted


def main(server: str, file: str) -> int:
    """Publish the file to Kafka or to a URL, and return 1 unless every command was accepted."""
    options: dict[str, Any]
    if "://" in server:
        options = {"token": os.environ["MNEMOLOG_TOKEN"]}
    else:
        prefix = os.environ["MNEMOLOG_TOPIC_PREFIX"]
        options = {"tenant": TENANT, "actor": PUBLISHER, "inbox": True, "topic_prefix": prefix}

    with Publisher(server, **options) as publisher:
        receipts = [publisher.publish(_make_events(data)) for data in read_third(Path(file))]
        outcomes = publisher.outcomes(receipts, timeout=1_800)
    accepted = sum(isinstance(outcome.result, Accepted) for outcome in outcomes)
    print(f"{accepted} of {len(receipts)} accepted")
    return int(accepted < len(receipts))


def _make_events(data: dict[str, Any]) -> Any:
    if events := data.pop("events", None):
        return [SessionEvent(**data, **event) for event in events]
    return TurnEvent(**data) if "messages" in data else MemoryEvent(**data)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
