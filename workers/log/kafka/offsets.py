"""Look up the end of a partition, or an offset by time, and confirm that the answer comes from the real leader.

A broker that its cluster has replaced still answers for the partitions that it used to lead. Its end is old, so a
caller would skip records, or conclude that the log has lost them. The other replicas know better, because a new leader
can only acknowledge writes together with them. An answer is therefore accepted in two cases:

1. A majority of the partition's replicas name the answering broker as the leader, and no replica knows that it has left
   the cluster. All followers are asked, alongside the lookup, because a majority may be cut off together. A partition
   with one replica needs no request.
2. Too few replicas respond, but none disagrees, and those that agree include every live broker that the leader
   considers in sync. At least `min.insync.replicas` must be in sync, because Kafka can otherwise elect a replica from
   outside that set (KIP-966).

Otherwise the lookup is repeated with fresh metadata, and eventually fails. Do not call a consumer's `end_offsets` or
`offsets_for_times`. Its `beginning_offsets` is safe, because an old first offset is only too low.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.cluster import ClusterMetadata
from aiokafka.errors import KafkaError, KafkaTimeoutError, LeaderNotAvailableError
from aiokafka.protocol.offset import OffsetResetStrategy

from mnemolog.domain.values.topics import IN_SYNC
from mnemolog.workers.log.kafka.internals.client import Client, get_client, list_brokers
from mnemolog.workers.log.kafka.internals.members import ask_for_offsets, describe_partition

_TIMEOUT_SECONDS = 40.0
"""How long a lookup is retried. This is long enough for Kafka to elect a new leader."""
_RETRY_SECONDS = 0.1
_PATIENCE_SECONDS = 0.25
"""How long to wait for one replica before asking the next one too."""
_IN_SYNC_PATIENCE_SECONDS = 2.0
"""How long to wait for a follower's answer, even if a majority has already confirmed the leader.

That follower may have become the leader itself.
"""
_ASSUMED_MIN_IN_SYNC = 2
"""The value that we assume for `min.insync.replicas` if the client is not allowed to read it."""


class UnconfirmedLeader(KafkaError):  # type: ignore[misc]  # aiokafka has no types
    """A broker answers as a partition's leader, but the other replicas disagree or do not respond."""

    retriable = True


async def fetch_ends(
    consumer: AIOKafkaConsumer, partitions: Collection[TopicPartition], *, confirm: bool = True
) -> dict[TopicPartition, int]:
    """Return the offset after each partition's last record, at the consumer's isolation level. Raises KafkaError.

    Without `confirm`, an end may be old, so it only proves that the partition reaches at least that far.
    """
    return await _look_up(consumer, partitions, OffsetResetStrategy.LATEST, confirm=confirm)


async def find_offsets(
    consumer: AIOKafkaConsumer, partitions: Collection[TopicPartition], time_ms: int
) -> dict[TopicPartition, int]:
    """Return the offset of the first record at or after a time, for the partitions that have one. Raises KafkaError."""
    offsets = await _look_up(consumer, partitions, time_ms, confirm=True)
    return {tp: offset for tp, offset in offsets.items() if offset >= 0}


async def _look_up(
    consumer: AIOKafkaConsumer, partitions: Collection[TopicPartition], timestamp: int, *, confirm: bool
) -> dict[TopicPartition, int]:
    client = get_client(consumer)
    cause = "no broker has responded"
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            while True:
                try:
                    return await _ask_leaders(consumer, partitions, timestamp, confirm=confirm)
                except KafkaError as error:
                    if not error.retriable:
                        raise
                    cause = str(error)
                await asyncio.sleep(_RETRY_SECONDS)
                await client.force_metadata_update()
    except TimeoutError as error:
        message = f"no offsets after {_TIMEOUT_SECONDS:.0f} s: {cause}"
        raise KafkaTimeoutError(message) from error


async def _ask_leaders(
    consumer: AIOKafkaConsumer, partitions: Collection[TopicPartition], timestamp: int, *, confirm: bool
) -> dict[TopicPartition, int]:
    client = get_client(consumer)
    for topic in {tp.topic for tp in partitions if client.cluster.leader_for_partition(tp) is None}:
        await client.add_topic(topic)

    leaders = {tp: client.cluster.leader_for_partition(tp) for tp in partitions}
    wanted: dict[int, dict[str, list[tuple[int, int]]]] = defaultdict(lambda: defaultdict(list))
    for tp, leader in leaders.items():
        if leader in {None, -1}:
            message = f"{tp.topic} partition {tp.partition} does not exist, or has no leader"
            raise LeaderNotAvailableError(message)
        wanted[leader][tp.topic].append((tp.partition, timestamp))

    votes = _Votes(client.cluster, leaders)
    confirming = asyncio.create_task(_confirm(client, votes)) if confirm and votes.undecided else None
    try:
        answers = await asyncio.gather(
            *(ask_for_offsets(consumer, leader, topics) for leader, topics in wanted.items())
        )
        if confirming and not await confirming:
            raise votes.make_error()
    finally:
        if confirming:
            confirming.cancel()
    return {tp: int(offset) for answer in answers for tp, (offset, _) in answer.items()}


class _Votes:
    """Counts the replicas that agree with a client about the leaders of some partitions."""

    def __init__(self, view: ClusterMetadata, leaders: Mapping[TopicPartition, int]) -> None:
        self.leaders = leaders
        self.views: dict[int, ClusterMetadata] = {}
        """The views of the brokers that have responded."""
        self.min_in_sync: dict[str, str | None] = {}
        """Each topic's `min.insync.replicas`, which is only fetched if too few replicas respond to form a majority."""
        self._replicas = {tp: describe_partition(view, tp).replicas for tp in leaders}
        self.in_sync = {broker for tp in leaders for broker in describe_partition(view, tp).isr}
        """The brokers that the client believes to be in sync for at least one of the partitions."""

    @property
    def undecided(self) -> list[TopicPartition]:
        """The partitions whose leader meets neither rule so far."""
        return [
            tp
            for tp in self.leaders
            if not self._has_majority(tp) and not (self._is_unopposed(tp) and self._has_enough_in_sync(tp))
        ]

    def list_followers(self) -> list[int]:
        """Return the brokers that hold follower replicas of the partitions whose leader is not yet confirmed."""
        followers = (broker for tp in self.undecided for broker in self._replicas[tp] if broker != self.leaders[tp])
        return list(dict.fromkeys(followers))

    def list_voters(self) -> list[int]:
        """Return the brokers to ask about the partitions whose leader is unconfirmed: first leaders, then followers."""
        return list(dict.fromkeys([*(self.leaders[tp] for tp in self.undecided), *self.list_followers()]))

    def find_missing_minimum(self) -> TopicPartition | None:
        """Return a partition whose leader could be confirmed if we knew its `min.insync.replicas`, or None."""
        return next((tp for tp in self.undecided if tp.topic not in self.min_in_sync and self._is_unopposed(tp)), None)

    def make_error(self) -> UnconfirmedLeader:
        tp = self.undecided[0]
        others = sorted(set(self._replicas[tp]) - self._list_supporters(tp))
        message = (
            f"broker {self.leaders[tp]} answers as the leader of {tp.topic} partition {tp.partition}, but the replicas"
            f" on brokers {others} disagree or do not respond, so that leader may be cut off from its cluster"
        )
        if minimum := self.min_in_sync.get(tp.topic):
            message += f"; fewer than {minimum} replicas are in sync ({IN_SYNC})"
        elif minimum is not None:
            message += f"; if the topic's {IN_SYNC} is 1, grant this client DescribeConfigs on it"
        return UnconfirmedLeader(message)

    def _has_majority(self, tp: TopicPartition) -> bool:
        return 2 * len(self._list_supporters(tp)) > len(self._replicas[tp]) and not self._is_vetoed(tp)

    def _is_vetoed(self, tp: TopicPartition) -> bool:
        """Return whether any broker reports that the leader has left the cluster.

        A broker is ignored if the replicas that confirm the leader no longer list that broker, because its own view is
        then stale.
        """
        lists = {broker: list_brokers(view) for broker, view in self.views.items()}
        supporters = self._list_supporters(tp) & lists.keys()
        return any(
            self.leaders[tp] not in listed and all(broker in lists[supporter] for supporter in supporters)
            for broker, listed in lists.items()
            if broker in self._replicas[tp]
        )

    def _is_unopposed(self, tp: TopicPartition) -> bool:
        own_view = self.views.get(self.leaders[tp])
        if own_view is None or any(view.leader_for_partition(tp) != self.leaders[tp] for view in self.views.values()):
            return False
        # Only count the in-sync replicas that are also in the list of brokers, because a hosted service may report
        # replicas that clients cannot reach. This is safe, as a replaced broker still lists its former peers.
        return self._list_supporters(tp).issuperset(
            list_brokers(own_view).keys() & describe_partition(own_view, tp).isr
        )

    def _has_enough_in_sync(self, tp: TopicPartition) -> bool:
        partition = describe_partition(self.views[self.leaders[tp]], tp)
        if len(partition.isr) >= len(partition.replicas):
            return True
        minimum = self.min_in_sync.get(tp.topic)
        return minimum is not None and len(partition.isr) >= int(minimum or _ASSUMED_MIN_IN_SYNC)

    def _list_supporters(self, tp: TopicPartition) -> set[int]:
        leader = self.leaders[tp]
        agreeing = {broker for broker, view in self.views.items() if view.leader_for_partition(tp) == leader}
        return agreeing.intersection(self._replicas[tp]) | {leader}  # The leader votes by answering the lookup.


async def _confirm(client: Client, votes: _Votes) -> bool:
    """Ask the replicas who leads each partition, and return whether they confirm all the expected leaders.

    A leader needs a majority of the replicas or, if too few respond, every live in-sync replica. The module docstring
    has the exact rules. If a leader is not confirmed, any replaced broker is reported to the rest of the process.

    1. Ask all followers, except those that were silent recently, and give them time to object.
    2. While a partition is undecided, ask its leader and then the silent followers, one at a time.
    """
    topics = {tp.topic for tp in votes.leaders}
    asked: dict[int, asyncio.Task[None]] = {}

    async def collect_vote(broker: int) -> None:
        if view := await client.fetch_view(broker, topics):
            votes.views[broker] = view

    try:
        for broker in client.rank_brokers(votes.list_followers()):
            if not client.brokers.is_silent(broker):
                asked[broker] = asyncio.create_task(collect_vote(broker))
        if asked:
            await asyncio.wait(asked.values(), timeout=_PATIENCE_SECONDS)
        if electable := [task for broker, task in asked.items() if broker in votes.in_sync and not task.done()]:
            await asyncio.wait(electable, timeout=_IN_SYNC_PATIENCE_SECONDS)

        while votes.undecided:
            if tp := votes.find_missing_minimum():
                votes.min_in_sync[tp.topic] = await client.fetch_setting(votes.leaders[tp], tp.topic, IN_SYNC)
                continue
            for broker in client.rank_brokers(voter for voter in votes.list_voters() if voter not in asked)[:1]:
                asked[broker] = asyncio.create_task(collect_vote(broker))
            if not (pending := [task for task in asked.values() if not task.done()]):
                break
            await asyncio.wait(pending, timeout=_PATIENCE_SECONDS, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in asked.values():
            task.cancel()

    if votes.undecided:
        client.compare_views(votes.views)
    return not votes.undecided
