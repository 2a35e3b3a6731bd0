"""The topics and their settings, used to create topics and generate documentation.

Settings use Kafka's names and values, and override broker defaults that could lose data:

1. `kept_by` settings prevent records from being lost or misread. Workers refuse a topic with other values.
2. The other `settings` ensure that erased data is physically deleted in time.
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


_ESSENTIAL_SETTINGS = frozenset({"cleanup.policy", "message.timestamp.type"})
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

    @property
    def kept_by(self) -> Mapping[str, str]:
        """The settings needed to prevent lost records or wrong timestamps."""
        return {name: value for name, value in self.settings.items() if name in _ESSENTIAL_SETTINGS}


def _make_settings(**overrides: str | int) -> dict[str, str]:
    common = {"segment_ms": 6 * _HOUR_MS, "max_message_bytes": _MAX_MESSAGE_BYTES}
    return {name.replace("_", "."): str(value) for name, value in (common | overrides).items()}


_COMMAND_SETTINGS = _make_settings(
    cleanup_policy="delete",
    retention_ms=7 * _DAY_MS,
    retention_bytes=-1,  # A size limit could delete unread records.
    message_timestamp_type="LogAppendTime",
)
TOPICS = (
    Topic(
        COMMANDS,
        key="slot",
        partition="slot % N",
        kept="deleted after 7 days",
        written_by="gateway, router, other workers, and publishers that sign or bypass the inbox",
        settings=_COMMAND_SETTINGS,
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
    ),
)
