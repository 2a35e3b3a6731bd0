"""Find out who sent the records that dead letters name.

A dead letter quotes nothing, because it outlives an erasure. So the sender is read from the rejected record itself,
for as long as Kafka keeps that.
"""

from __future__ import annotations

import logging
import re
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from mnemolog.domain.inbox import Sender, identify_command_sender, identify_event_sender
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS, INBOX
from mnemolog.workers.log.kafka_cluster import Cluster
from mnemolog.workers.log.kafka_reader import PartitionReader
from mnemolog.workers.log.kafka_records import command_of
from mnemolog.workers.log.kafka_topics import fetch_topics

_log = logging.getLogger(__name__)
_PLACE = re.compile(r"([a-z.]{1,20})@([0-9]{1,6})@(?:[0-9]{1,9}:)?([0-9]{1,18})")
"""Matches `memory.inbox@3@17`, and `memory.commands@3@0:17` with its epoch."""
_IDENTIFY_SENDER = {INBOX: identify_event_sender, COMMANDS: identify_command_sender}
_CLOCK_SKEW_MS = 1_000


class Letter(NamedTuple):
    """The key of a dead letter, which is the place of the rejected record, and the letter's own timestamp (ms)."""

    key: str
    timestamp: int


async def find_senders(cluster: Cluster, letters: list[Letter]) -> dict[Letter, Sender]:
    """Return the senders of the records that are still kept. A topic that cannot be read is logged and skipped."""
    # By topic, partition and letter: the offset of the rejected record.
    places: dict[str, dict[int, dict[Letter, int]]] = defaultdict(lambda: defaultdict(dict))
    for letter in letters:
        place = _PLACE.fullmatch(letter.key)
        if place and place[1] in _IDENTIFY_SENDER:
            topic, partition, offset = place.groups()
            places[topic][int(partition)][letter] = int(offset)

    senders: dict[Letter, Sender] = {}
    for topic, partitions in places.items():
        try:
            partition_count = await _count_partitions(cluster, topic)
            for partition, offsets in partitions.items():
                if partition < partition_count:
                    senders |= await _read_senders(cluster, topic, partition, offsets)
        except Unavailable as error:
            _log.warning("cannot show the senders: %s. Check that this client has a read ACL", error)
    return senders


async def _count_partitions(cluster: Cluster, topic: str) -> int:
    existing = (await fetch_topics(cluster, [topic])).get(cluster.topic(topic))
    if existing is None:
        message = f"topic {cluster.topic(topic)} was not found"
        raise Unavailable(message)
    return existing.partitions


async def _read_senders(
    cluster: Cluster, topic: str, partition: int, offsets: Mapping[Letter, int]
) -> dict[Letter, Sender]:
    senders = {}
    reader = PartitionReader(cluster, topic, partition)
    try:
        for letter, offset in offsets.items():
            for record in await reader.read(offset, limit=1):
                # A topic that was created again reuses offsets, but its records are newer than the letter.
                if record.offset == offset and record.timestamp <= letter.timestamp + _CLOCK_SKEW_MS:
                    senders[letter] = _IDENTIFY_SENDER[topic](command_of(record))
    finally:
        await reader.close()
    return senders
