"""Check that the required topics exist and are configured not to lose records.

1. Checking must not create topics. If a client names a missing topic, Kafka may create it with the broker's defaults:
   one partition, whose records are deleted after a week. So this asks for all topics and selects from the answer.
2. A worker does not start on topics that would lose commands or facts. The refusal includes the command for the repair.
3. A setting that we cannot read is reported once per process, and is not refused, because managed services hide some.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import KafkaError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError, for_code

from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import INBOX, RETENTION, TOPICS, find_lossy_settings
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly

_log = logging.getLogger(__name__)
_POLL_SECONDS = 0.1
_SET_ON_TOPIC = 1
"""The config source that Kafka reports for a setting made on the topic itself."""
_TIERING = {
    "remote.storage.enable": {"true"},
    "redpanda.storage.mode": {"tiered", "tiered_cloud", "cloud"},
    "redpanda.remote.write": {"true"},
}
"""Settings that enable tiered storage in Apache Kafka and Redpanda."""


@dataclass(frozen=True, slots=True)
class ExistingTopic:
    """A topic as it exists in the cluster.

    `replication` is the lowest replica count of any partition. `settings` contains the effective configuration
    without any hidden settings, and is empty without permission to read it. `has_only_defaults` is true if the topic
    overrides none of the broker's settings, as with an automatically created topic.
    """

    name: str
    partitions: int
    replication: int
    settings: Mapping[str, str]
    has_only_defaults: bool = False

    @property
    def tiering(self) -> str:
        """The setting that gives the topic tiered storage, as name=value, or "" if it has none."""
        if self.settings.get("redpanda.storage.mode") == "local":  # Takes precedence over the legacy settings.
            return ""
        for name, values in _TIERING.items():
            if self.settings.get(name) in values:
                return f"{name}={self.settings[name]}"
        return ""


async def describe_topics(admin: AIOKafkaAdminClient, names: Sequence[str]) -> dict[str, ExistingTopic]:
    """Describe the given topics by name, omitting any that are missing or not visible to us."""
    described = [topic for topic in await admin.describe_topics() if topic["topic"] in names]
    for topic in described:
        _raise_for_code(topic["error_code"])
    if not described:
        return {}

    resources = [ConfigResource(ConfigResourceType.TOPIC, topic["topic"]) for topic in described]
    entries_by_topic: dict[str, Sequence[Sequence[Any]]] = {}
    for response in await admin.describe_configs(resources):
        # A resource is (error code, error message, type, name, entries).
        for code, _, _, name, entries, *_ in response.resources:
            if code == TopicAuthorizationFailedError.errno:
                continue
            _raise_for_code(code)
            entries_by_topic[name] = entries

    return {topic["topic"]: _parse_topic(topic, entries_by_topic.get(topic["topic"], ())) for topic in described}


async def fetch_defaults(admin: AIOKafkaAdminClient) -> dict[str, str]:
    """Return a broker's settings, which are the defaults of new topics. They are empty if we may not read them."""
    broker, *_ = (await admin.describe_cluster())["brokers"]
    responses = await admin.describe_configs([ConfigResource(ConfigResourceType.BROKER, str(broker["node_id"]))])
    entries = (entry for response in responses for resource in response.resources for entry in resource[4])
    return {name: value for name, value, *_ in entries if value is not None}


async def wait_for_topics(admin: AIOKafkaAdminClient, names: Sequence[str], seconds: float) -> dict[str, ExistingTopic]:
    """Wait up to `seconds` for all of these topics to appear, and return the ones that exist.

    Brokers learn about a new topic at different times. Raises KafkaError on failure, or if they still disagree at the
    deadline.
    """
    deadline = time.monotonic() + seconds
    while True:
        is_last_try = time.monotonic() >= deadline
        try:
            existing = await describe_topics(admin, names)
        except UnknownTopicOrPartitionError:  # Not all brokers know about the topic yet.
            if is_last_try:
                raise
        else:
            if is_last_try or len(existing) == len(names):
                return existing

        await asyncio.sleep(_POLL_SECONDS)


def _parse_topic(topic: Mapping[str, Any], entries: Sequence[Sequence[Any]]) -> ExistingTopic:
    """Parse a topic's description. Each entry in `entries` starts with (name, value, read-only flag, source)."""
    partitions = topic["partitions"]
    replication = min(len(partition["replicas"]) for partition in partitions)
    settings = {entry[0]: entry[1] for entry in entries if entry[1] is not None}
    has_only_defaults = bool(entries) and all(entry[3] != _SET_ON_TOPIC for entry in entries)
    return ExistingTopic(topic["topic"], len(partitions), replication, settings, has_only_defaults)


def _raise_for_code(code: int) -> None:
    if code:
        raise for_code(code)


async def inspect(cluster: Cluster, needed: frozenset[str], wait: float = 0) -> None:
    """Check that the needed topics exist, with the right partition counts and safe settings. Raises Unavailable.

    Only the `needed` topics are checked, since the caller may lack permissions for others. Waits up to `wait` seconds
    for missing topics.
    """
    existing = await fetch_topics(cluster, needed, wait)
    _report_hidden_settings(cluster, existing)
    if problems := list_topic_problems(cluster, needed, existing):
        raise Unavailable("; ".join(problems))


async def fetch_topics(cluster: Cluster, needed: Iterable[str], wait: float = 0) -> dict[str, ExistingTopic]:
    """Describe the visible topics among `needed`, keyed by full name. Raises Unavailable."""
    admin = cluster.admin()
    try:
        await admin.start()
        return await wait_for_topics(admin, [cluster.topic(name) for name in needed], wait)
    except KafkaError as error:
        message = (
            f"cannot list the topics of Kafka at {cluster.servers}: {error!r}; check the brokers, "
            "and the MNEMOLOG_KAFKA* settings"
        )
        raise Unavailable(message) from error
    finally:
        await close_quietly(admin.close)


def list_topic_problems(
    cluster: Cluster, needed: frozenset[str], existing_topics: Mapping[str, ExistingTopic]
) -> list[str]:
    """Return the reasons why these topics cannot be used, as sentences that tell the operator what to do."""
    problems = []
    missing = []
    for topic in TOPICS:
        name = cluster.topic(topic.name)
        if topic.name not in needed:
            continue
        if name not in existing_topics:
            missing.append(name)
            continue

        existing = existing_topics[name]
        if existing.partitions != cluster.partitions and topic.name != INBOX:
            problems.append(
                f"{name} has {format_count(existing.partitions, 'partition')}, not {cluster.partitions}; "
                "see mnemolog topics check"
            )
        if refusal := explain_lossy_settings(cluster, topic.kept_by, existing):
            problems.append(refusal)

    if missing:
        problems.append(
            f"Kafka at {cluster.servers} has no topic {' or '.join(missing)}, or this client may not see it: "
            "run mnemolog topics create. docs/kafka/security.md lists the ACLs for each role"
        )
    return problems


def explain_lossy_settings(cluster: Cluster, kept_by: Mapping[str, str], topic: ExistingTopic) -> str:
    """Describe the settings that would cause records to be lost or misread, and the repair. Return "" if none would."""
    lossy = find_lossy_settings(kept_by, topic.settings)
    if not lossy:
        return ""
    causes = ", and ".join(
        f"its {name} is {topic.settings[name]}, but must be {format_safe_value(name, safe)}"
        for name, safe in lossy.items()
    )
    return (
        f"{topic.name} would lose or misread the records that are written to it: {causes}. "
        f"To repair it, run: {format_repair(cluster, topic.name, lossy)}"
    )


def format_safe_value(name: str, safe: str) -> str:
    """Describe the values that are safe for a required topic setting. For the retention time, that is a minimum."""
    return f"at least {safe}" if name == RETENTION else safe


def format_repair(cluster: Cluster, topic: str, settings: Mapping[str, str]) -> str:
    """Return the shell command that changes these settings of a topic, and keeps the others."""
    changes = ",".join(f"{name}={value}" for name, value in settings.items())
    target = ["--bootstrap-server", cluster.servers, "--entity-type", "topics", "--entity-name", topic]
    return shlex.join(["kafka-configs.sh", *target, "--alter", "--add-config", changes])


def _report_hidden_settings(cluster: Cluster, existing: Mapping[str, ExistingTopic]) -> None:
    for topic in TOPICS:
        found = existing.get(cluster.topic(topic.name))
        if found is None or not topic.kept_by:
            continue
        if not found.settings:
            _warn_once(
                f"{found.name}: no permission to read its settings (DescribeConfigs), "
                "so mnemolog cannot check whether it would lose records; grant that permission"
            )
            continue
        for name in sorted(topic.kept_by.keys() - found.settings.keys()):
            _warn_once(
                f"Kafka at {cluster.servers} hides the topic setting {name}, so mnemolog cannot check it; "
                f"ask your provider to confirm that it is {format_safe_value(name, topic.kept_by[name])}"
            )


@cache
def _warn_once(message: str) -> None:
    _log.warning("%s", message)
