"""Convert between Kafka records and the record types used by the ports.

1. Anyone can publish commands, so decoding a command never fails. Invalid UTF-8 in a header must not block a partition
   (guarantee 10).
2. Facts are decoded strictly, because the hash chain covers the exact text that the sequencer wrote.
3. Kafka's timestamps are in milliseconds, ours in µs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.records import (
    CONTROL_KEY,
    UNREADABLE_HEADER,
    CommandRecord,
    DeadLetter,
    FactRecord,
    OutcomeRecord,
    Transaction,
)
from mnemolog.domain.values.topics import DEAD_LETTERS, FACTS, OUTCOMES

_MICROSECONDS = 1_000
_HEADER_BYTES = 1 << 20
"""Command headers are truncated to this length, because the id is copied to the outcome, which must fit in a record."""


class FetchedRecord(Protocol):
    """A record as the Kafka client returns it; read-only."""

    @property
    def offset(self) -> int: ...  # noqa: D102 -- named as in aiokafka
    @property
    def timestamp(self) -> int: ...  # noqa: D102
    @property
    def key(self) -> bytes | None: ...  # noqa: D102
    @property
    def value(self) -> bytes | None: ...  # noqa: D102
    @property
    def headers(self) -> Sequence[tuple[str, bytes | None]]: ...  # noqa: D102


class ProducedRecord(NamedTuple):
    """A record as the Kafka client sends it."""

    key: bytes
    value: bytes | None
    headers: list[tuple[str, bytes]]


def headers_of(headers: Mapping[str, str]) -> list[tuple[str, bytes]]:
    """Convert headers to the Kafka client's format, preserving their order."""
    return [(name, text.encode()) for name, text in headers.items()]


def command_of(record: FetchedRecord) -> CommandRecord:
    """Convert a record from the command topic, using the broker's timestamp (LogAppendTime)."""
    key = (record.key or b"").decode("utf-8", "replace")
    headers = {name: raw[:_HEADER_BYTES].decode("utf-8", "replace") if raw else "" for name, raw in record.headers}
    return CommandRecord(key, headers, record.value, record.offset, record.timestamp * _MICROSECONDS)


def fact_of(record: FetchedRecord) -> FactRecord:
    """Convert a record from the fact topic. Raises Corrupt for invalid UTF-8, which sequencers never write."""
    try:
        key = (record.key or b"").decode()
        headers = {name: raw.decode() if raw else "" for name, raw in record.headers}
    except UnicodeDecodeError as error:
        raise _make_encoding_error(record) from error
    if UNREADABLE_HEADER in headers:
        raise _make_encoding_error(record)
    return FactRecord(key, headers, record.value, record.offset)


def _make_encoding_error(record: FetchedRecord) -> Corrupt:
    return Corrupt(
        f"the fact at offset {record.offset} was not written by a sequencer: key or headers are not UTF-8; check who"
        " else writes to the fact topic"
    )


def outcome_of(record: FetchedRecord) -> tuple[int, OutcomeRecord]:
    """Convert a record from the outcome topic, and return it with its offset."""
    return record.offset, OutcomeRecord((record.key or b"").decode("utf-8", "replace"), record.value or b"")


def encode_dead_letter(letter: DeadLetter) -> ProducedRecord:
    """Encode a dead letter as a Kafka record."""
    return ProducedRecord(letter.key.encode(), canonical_json.dumps({"reason": letter.reason}), [])


def decode_dead_letter(record: FetchedRecord) -> DeadLetter | None:
    """Decode a dead letter, or return None if the record was written by some other program."""
    try:
        key = (record.key or b"").decode()
        value = canonical_json.loads(record.value or b"")
    except ValueError:
        return None
    reason = value.get("reason") if isinstance(value, dict) else None
    return DeadLetter(key, reason) if key and isinstance(reason, str) else None


def group_by_topic(transaction: Transaction) -> dict[str, list[ProducedRecord]]:
    """Group a transaction's records by topic, ordering the fact records as the `Log` port requires.

    A transaction without facts and tombstones always gets a control record. Without any record, nothing would be sent,
    and the sequencer would not notice that it has been fenced.
    """
    facts = [ProducedRecord(fact.key.encode(), fact.value, headers_of(fact.headers)) for fact in transaction.facts]
    facts += [ProducedRecord(key.encode(), None, []) for key in transaction.tombstones]
    if transaction.control or not facts:
        facts.append(ProducedRecord(CONTROL_KEY.encode(), b"{}", headers_of(transaction.control_headers)))
    outcomes = [ProducedRecord(outcome.key.encode(), outcome.value, []) for outcome in transaction.outcomes]
    letters = [encode_dead_letter(letter) for letter in transaction.dead_letters]
    return {FACTS: facts, OUTCOMES: outcomes, DEAD_LETTERS: letters}
