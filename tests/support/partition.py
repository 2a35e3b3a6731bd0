"""A single in-memory partition whose commands are decided by the pure domain core."""

from __future__ import annotations

import hashlib
from dataclasses import replace

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.records import CommandRecord, Transaction
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.state import State
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON


class Partition:
    """A sequencer with its command log."""

    def __init__(self, rules: Rules | None = None, *, partition: int = 0, partitions: int = 1) -> None:
        state = State(MemorySnapshot(KEY))
        self.sequencer = Sequencer(state, rules or Rules(), partition=partition, partitions=partitions)
        self.said = 0
        self.now = NOON

    def record(self, command: Command, *, key: str = "", by: str = "client/sb", at: int = 0) -> CommandRecord:
        """Return a command's record at the log's next offset."""
        identifier = key or f"command-{self.said}"
        slot = slot_of_command("acme", identifier, command) or 0
        secret = hashlib.sha256(identifier.encode()).digest()
        return self.placed(encode_command(Envelope(identifier, "acme", by, slot, secret, command)), at)

    def placed(self, record: CommandRecord, at: int = 0) -> CommandRecord:
        """Return a record at the log's next offset."""
        self.said, self.now = self.said + 1, self.now + 1_000
        return replace(record, offset=self.said - 1, time=at or self.now)

    def run(self, *said: CommandRecord | Command) -> Transaction:
        """Decide a batch."""
        return self.sequencer.sequence([self.record(c) if isinstance(c, Command) else c for c in said])
