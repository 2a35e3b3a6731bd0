"""The topics and their settings, used to create topics and generate documentation.

Settings use Kafka's names and values, and override broker defaults that could lose data:

1. `kept_by` settings prevent records from being lost or misread. Workers refuse a topic with unsafe values.
2. `settings` also ensure that erased data is physically deleted in time.
3. `advised` settings are applied to new topics, but are optional.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

INBOX: Final = "memory.inbox"
COMMANDS: Final = "memory.commands"
FACTS: Final = "memory.facts"
OUTCOMES: Final = "memory.outcomes"
USAGE: Final = "memory.usage"
DEAD_LETTERS: Final = "memory.dead-letters"

_HOUR_MS = 3_600_000
_DAY_MS = 24 * _HOUR_MS
_MAX_MESSAGE_BYTES = 8 << 20
LARGEST_REQUEST = _MAX_MESSAGE_BYTES - 4_096
"""The maximum size of a produce request; the rest of a topic's limit is left for record overhead."""

UNCLEAN_ELECTIONS: Final = "unclean.leader.election.enable"
IN_SYNC: Final = "min.insync.replicas"
RETENTION: Final = "retention.ms"

_ADVISED: Mapping[str, str] = {
    "compression.type": "uncompressed",  # Publishers may not support the broker's default codec.
    "message.timestamp.type": "LogAppendTime",  # Avoids rejections due to producer clock skew.
}


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic. `settings` and `advised` are Kafka topic configuration, with durations in milliseconds.

    `key`, `partition`, `kept` and `written_by` are prose for the documentation.
    """

    name: str
    key: str
    partition: str
    kept: str
    written_by: str
    settings: Mapping[str, str]
    advised: Mapping[str, str] = field(default_factory=lambda: _ADVISED)
    optional: bool = False
    """Whether a deployment works without this topic."""
    kept_by: Mapping[str, str] = field(default_factory=dict)
    """The topic settings that are required to prevent lost records or wrong timestamps.

    The value for `retention.ms` is a minimum.
    """


def find_lossy_settings(kept_by: Mapping[str, str], actual: Mapping[str, str]) -> dict[str, str]:
    """Return the entries of `kept_by` that a topic's settings violate. Settings missing from `actual` are skipped."""
    return {name: safe for name, safe in kept_by.items() if name in actual and not _is_safe(name, actual[name], safe)}


def _is_safe(name: str, actual: str, safe: str) -> bool:
    if name == RETENTION:
        # Kafka treats a negative retention time as unlimited.
        return not 0 <= int(actual) < int(safe)
    return actual.lower() == safe.lower()


def _make_settings(**overrides: str | int) -> dict[str, str]:
    common = {"segment_ms": 6 * _HOUR_MS, "max_message_bytes": _MAX_MESSAGE_BYTES}
    return {name.replace("_", "."): str(value) for name, value in (common | overrides).items()}


_COMMAND_SETTINGS = _make_settings(
    cleanup_policy="delete",
    retention_ms=7 * _DAY_MS,
    retention_bytes=-1,  # A size limit could delete unread records.
    message_timestamp_type="LogAppendTime",
)
_COMMANDS_KEPT_BY = {
    "cleanup.policy": "delete",
    "message.timestamp.type": "LogAppendTime",
    "retention.bytes": "-1",
    # Keep unread records long enough to survive an outage of the workers.
    RETENTION: str(_DAY_MS),
    UNCLEAN_ELECTIONS: "false",
}
TOPICS = (
    Topic(
        COMMANDS,
        key="slot",
        partition="slot % N",
        kept="deleted after 7 days",
        written_by="gateway, router, other workers, and publishers that sign or bypass the inbox",
        settings=_COMMAND_SETTINGS,
        kept_by=_COMMANDS_KEPT_BY,
    ),
    Topic(
        FACTS,
        key="stream@version, unique",
        partition="the command's",
        kept="compacted, for ever",
        written_by="sequencer",
        settings=_make_settings(
            cleanup_policy="compact",
            max_compaction_lag_ms=6 * _HOUR_MS,
            min_compaction_lag_ms=_HOUR_MS,
            delete_retention_ms=48 * _HOUR_MS,
            min_cleanable_dirty_ratio="0.1",
        ),
        kept_by={"cleanup.policy": "compact", UNCLEAN_ELECTIONS: "false"},
    ),
    Topic(
        OUTCOMES,
        key="command id",
        partition="the command's",
        kept="deleted after 1 day",
        written_by="sequencer",
        settings=_make_settings(cleanup_policy="delete", retention_ms=_DAY_MS),
    ),
    Topic(
        USAGE,
        key="a rolling record per scope",
        partition="slot % N",
        kept="compacted",
        written_by="gateway, retention",
        settings=_make_settings(
            cleanup_policy="compact", max_compaction_lag_ms=6 * _HOUR_MS, delete_retention_ms=48 * _HOUR_MS
        ),
    ),
    Topic(
        DEAD_LETTERS,
        key="topic@partition@offset",
        partition="any",
        kept="deleted after 30 days",
        written_by="router, sequencer",
        settings=_make_settings(cleanup_policy="delete", retention_ms=30 * _DAY_MS),
    ),
    Topic(
        INBOX,
        key="the user; only events with one key keep their order",
        partition="by key",
        kept="deleted after 7 days",
        written_by="agents",
        settings=_COMMAND_SETTINGS,
        optional=True,
        kept_by=_COMMANDS_KEPT_BY,
    ),
)
