"""Check that a checkpoint matches a log before its snapshot, views or vector index are used.

The offset alone is not enough. A restored log has the same facts at different offsets, and a truncated log reuses
offsets for new facts. The record before the checkpoint must therefore match its position and command.

A checkpoint's `offset` is the next record to read in the fact topic. Its `position` is in the command topic: all
commands before it are decided. Its `command` is a digest of the last command's id, or "" if that is unknown.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence

from mnemolog.domain.ports.storage import Checkpoint, Log
from mnemolog.domain.values.records import START, FactRecord, is_full_page

_TAIL_OFFSETS = 8
"""The initial number of offsets to search for the last record, which may be followed by markers or aborted records."""
_PAGE_FACTS = 1_000
_DIGEST_DIGITS = 16


def digest_command(identifier: str) -> str:
    """Hash a command id for a checkpoint, because publishers choose the ids. An empty id stays empty."""
    return identifier and hashlib.sha256(identifier.encode()).hexdigest()[:_DIGEST_DIGITS]


def encode_last_command(checkpoint: Checkpoint) -> str:
    """Encode a checkpoint's position and command.

    These are stored separately, so that 0.3.0 can read the checkpoint.
    """
    return f"{checkpoint.position} {checkpoint.command}"


def attach_command(checkpoint: Checkpoint, text: str) -> Checkpoint:
    """Restore a checkpoint's command from `encode_last_command`.

    The command is ignored if a 0.3.0 projector has advanced the checkpoint since.
    """
    position, _, command = text.partition(" ")
    return checkpoint._replace(command=command) if position == str(checkpoint.position) else checkpoint


def advance_checkpoint(checkpoint: Checkpoint, records: Sequence[FactRecord]) -> Checkpoint:
    """Return the checkpoint after a non-empty list of records."""
    offset = records[-1].offset + 1
    last = next(filter(_has_position, reversed(records)), None)
    if last is None or last.completed < checkpoint.position:
        return checkpoint._replace(offset=offset)  # Never move the command position backwards.
    return Checkpoint(offset, last.completed, digest_command(last.headers["command"]))


async def matches_log(log: Log, partition: int, checkpoint: Checkpoint) -> bool:
    """Return whether a checkpoint matches a partition's current facts. Raises Unavailable."""
    if checkpoint.offset > await log.end(partition):
        return False

    # In the usual case, compare the checkpoint with the record that set its position.
    last_record = await read_last_record(log, partition, checkpoint.offset, _has_position)
    if last_record is not None and last_record.completed >= checkpoint.position:
        has_same_command = checkpoint.command in {"", digest_command(last_record.headers["command"])}
        return last_record.completed == checkpoint.position and has_same_command

    # The checkpoint's record is missing. If there is no gap in the offsets, compaction cannot be the cause.
    if last_record is not None and last_record.offset == checkpoint.offset - 1:
        return False
    return checkpoint.position == START or await _was_replaced(log, partition, checkpoint)


async def _was_replaced(log: Log, partition: int, checkpoint: Checkpoint) -> bool:
    """Return whether compaction may have removed the record before a checkpoint.

    This is only possible if a later `Erased` fact or control record exists.
    """
    start = checkpoint.offset
    end = await log.end(partition)  # Fetch the end again, in case the record was just replaced.
    while start < end and (page := await log.facts(partition, start, _PAGE_FACTS)):
        if next_record := next(filter(_has_position, page), None):
            try:
                position = next_record.completed
            except (KeyError, ValueError):
                # Assume a match, and leave the corrupt record for the next reader to report.
                return True

            # Check that the next record continues from the checkpoint. If it starts a command that was already applied,
            # the offsets have shifted.
            starts_same_command = position == checkpoint.position and next_record.headers.get("index") == "0"
            is_same_epoch = position.epoch == checkpoint.position.epoch
            return is_same_epoch and position >= checkpoint.position and not starts_same_command
        start = page[-1].offset + 1
    return False


async def read_last_record(
    log: Log, partition: int, below: int, is_wanted: Callable[[FactRecord], bool] = lambda _: True
) -> FactRecord | None:
    """Return the last matching record before an offset in the fact topic, searching backwards in growing steps."""
    window_size = _TAIL_OFFSETS
    last: FactRecord | None = None
    while last is None and below > 0:
        # The log can only be read forwards, so scan a window ending at `below`, then a larger one before it.
        start = window_start = max(below - window_size, 0)
        while start < below:
            limit = min(below - start, _PAGE_FACTS)
            page = await log.facts(partition, start, limit)
            last = next((record for record in reversed(page) if record.offset < below and is_wanted(record)), last)
            start = page[-1].offset + 1 if is_full_page(page, limit) else below

        below = window_start
        window_size = window_size * _TAIL_OFFSETS
    return last


def _has_position(record: FactRecord) -> bool:
    """Return whether a record has a position in the command topic. A tombstone has none."""
    return record.value is not None
