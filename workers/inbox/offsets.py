"""The routers' progress through the inbox, committed as the offsets of a consumer group.

A router's commit has a timestamp in its metadata. Other commits, such as an operator's offset reset, are ignored.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.errors import (
    GroupCoordinatorNotAvailableError,
    GroupLoadInProgressError,
    KafkaError,
    NotCoordinatorForGroupError,
)
from aiokafka.structs import OffsetAndMetadata

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import INBOX
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.expiry import fetch_ranges

_log = logging.getLogger(__name__)
GROUP = "inbox"
"""The consumer group for inbox offsets. It has no members, so commits succeed even during a rebalance."""
_POLL_SECONDS = 0.05
_COORDINATOR_TIMEOUT_SECONDS = 5.0
"""How long to retry while the coordinator has just moved or is loading its groups."""


async def has_inbox(cluster: Cluster) -> bool:
    """Return whether the topic exists and this user may see it. Raises Unavailable."""
    async with _open_admin(cluster) as admin:
        return cluster.topic(INBOX) in await admin.list_topics()


async def identify_inbox(cluster: Cluster) -> str:
    """Return an id that distinguishes this inbox from those of other clusters and prefixes. Raises Unavailable."""
    async with _open_admin(cluster) as admin:
        cluster_id = (await admin.describe_cluster()).get("cluster_id")
    return hashlib.sha256(f"{cluster_id} {cluster.topic(INBOX)}".encode()).hexdigest()[:8]


async def fetch_commits(cluster: Cluster) -> dict[int, OffsetAndMetadata]:
    """Return the last commit of each partition that has one. Raises Unavailable."""
    async with _open_admin(cluster) as admin:
        return await _fetch_commits(cluster, admin)


async def forwarded_offsets(cluster: Cluster) -> dict[int, int]:
    """Return each partition's first unforwarded offset, or {} if there is no inbox. Raises Unavailable."""
    if not await has_inbox(cluster):
        return {}
    return {partition: commit.offset for partition, commit in (await fetch_commits(cluster)).items()}


async def find_unforwarded(cluster: Cluster, seconds: float) -> dict[int, range] | None:
    """Wait up to `seconds` for the inbox's current records to be forwarded, and return the remainder by partition.

    Acknowledged records that are blocked by an open transaction are included. Returns None if the topic is not visible.
    Raises Unavailable.
    """
    async with _open_admin(cluster) as admin:
        if cluster.topic(INBOX) not in await admin.list_topics():
            _log.warning(
                "topic %s does not exist, or this client may not see it. If events were ever published to it, "
                "erasures cannot finish; run `mnemolog topics create`, or check the ACLs",
                cluster.topic(INBOX),
            )
            return None

        waiting = {number: offsets for number, offsets in enumerate(await fetch_ranges(cluster, INBOX)) if offsets}
        deadline = asyncio.get_running_loop().time() + seconds
        while waiting:
            for number, commit in (await _fetch_commits(cluster, admin)).items():
                if number in waiting:
                    waiting[number] = range(commit.offset, waiting[number].stop)
            waiting = {number: offsets for number, offsets in waiting.items() if offsets}

            if not waiting or asyncio.get_running_loop().time() > deadline:
                break
            await asyncio.sleep(_POLL_SECONDS)

    return waiting


async def wait_forwarded(cluster: Cluster, seconds: float) -> None:
    """Wait until the inbox's current records are forwarded or rejected. Raises Unavailable after `seconds`."""
    if waiting := await find_unforwarded(cluster, seconds):
        message = (
            f"{cluster.topic(INBOX)} has records that have not been forwarded yet, in partitions {sorted(waiting)}; "
            "is `mnemolog worker router` running?"
        )
        raise Unavailable(message)


async def _fetch_commits(cluster: Cluster, admin: AIOKafkaAdminClient) -> dict[int, OffsetAndMetadata]:
    deadline = asyncio.get_running_loop().time() + _COORDINATOR_TIMEOUT_SECONDS
    while True:
        try:
            commits = await admin.list_consumer_group_offsets(cluster.group(GROUP))
        except (GroupCoordinatorNotAvailableError, GroupLoadInProgressError, NotCoordinatorForGroupError):
            if asyncio.get_running_loop().time() > deadline:
                raise
            await asyncio.sleep(_POLL_SECONDS)
        else:
            return {
                tp.partition: commit
                for tp, commit in commits.items()
                if commit.offset >= 0 and commit.metadata.isdecimal()
            }


@asynccontextmanager
async def _open_admin(cluster: Cluster) -> AsyncIterator[AIOKafkaAdminClient]:
    admin = cluster.admin()
    try:
        await admin.start()
        yield admin
    except KafkaError as error:
        message = f"cannot get the routers' committed offsets for {cluster.topic(INBOX)}: {error!r}"
        raise Unavailable(message) from error
    finally:
        await close_quietly(admin.close)
