"""A Faust app that reads `memory.facts`, for projections of your own. It needs the extra `workers`.

Faust's defaults do not suit a transactional, compacted topic, and it has no settings for these changes:

1. Only committed records are read.
2. The committed offset passes the gaps that transaction markers and compaction leave, where Faust's own gets stuck. It
   never passes a fact that an agent has yet to finish.
3. An agent that raises stops the app. Faust would skip the fact, which may be an erasure.
4. After a rebalance, a partition is read only once it is back at its committed offset. In an app with a table, Faust
   may read first and seek then, which repeats facts.

All are made in subclasses, so other apps and consumers in the process stay as they are. They use Faust's private
names, which is why its version is pinned.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Any, cast

import faust
from aiokafka import AIOKafkaConsumer
from faust.transport.drivers import aiokafka as driver
from faust.types import TP, AppT, Message, TopicT

from mnemolog.consumers import decode_record
from mnemolog.domain.values.records import CONTROL_KEY, is_stray
from mnemolog.domain.values.topics import FACTS

__all__ = ["create_app"]


def create_app(name: str, kafka: str, *, topic_prefix: str = "", **settings: Any) -> tuple[faust.App, TopicT]:
    """Return a Faust app, and the topic whose stream yields each fact as a `Change` or an `Erasure`.

    - `name` is the app's id, and so its consumer group. A new group starts at the first fact.
    - `kafka` has the bootstrap servers, as `host:port`, separated by commas.
    - `topic_prefix` is the deployment's MNEMOLOG_TOPIC_PREFIX.
    - `settings` are Faust's, such as `broker_credentials`. Its web server and its leader topic are off by default. For
      a table, set `topic_partitions` to the deployment's MNEMOLOG_PARTITIONS.

    Delivery is at least once. A clean stop commits first, but a busy worker that hands over its partitions may still
    repeat a few facts. After a crash, the facts since the last commit come again: normally those of the last
    `broker_commit_interval` (2.8 s). A damaged fact stops the app like a crash, and so does an exception in an agent.
    """
    defaults: dict[str, Any] = {
        "broker": [f"kafka://{server.strip().removeprefix('kafka://')}" for server in kafka.split(",")],
        "topic_disable_leader": True,
        "web_enabled": False,
    }
    app = _App(name, **defaults | settings)
    if not settings.get("web_enabled"):  # After a read of `app.conf`, Faust would warn at each start.
        # The command `worker` overwrites that setting, and would serve the app on every network interface.
        app.boot_strategy.enable_web = False

    app.facts_topic = topic_prefix + FACTS
    return app, app.topic(app.facts_topic, schema=_FactSchema(key_serializer="raw"))


class _FactSchema(faust.Schema[Any, Any]):
    def loads_value(self, app: AppT, message: Message, **_: Any) -> Any:
        """Decode a fact. A codec could not, because it gets no headers."""
        del app
        return decode_record(message.key, message.value, message.headers)


class _ActivePartitions:
    """A live view of the partitions to fetch. It is true even when empty, because aiokafka takes none to mean all."""

    def __init__(self, partitions: set[TP]) -> None:
        self._partitions = partitions

    def __contains__(self, tp: TP) -> bool:
        return tp in self._partitions


class _ConsumerThread(driver.AIOKafkaConsumerThread):
    def _create_consumer(self, loop: asyncio.AbstractEventLoop) -> AIOKafkaConsumer:
        consumer = super()._create_consumer(loop)
        consumer._isolation_level = "read_committed"  # noqa: SLF001 -- Faust hard-codes the argument
        return consumer

    async def getmany(self, active_partitions: set[TP] | None, timeout: float) -> Any:  # noqa: ASYNC109 -- Faust's name
        """Fetch nothing from a paused partition, whose records Faust would drop."""
        partitions: Any = None if active_partitions is None else _ActivePartitions(active_partitions)
        return await super().getmany(partitions, timeout)


class _Consumer(driver.Consumer):
    """Commits by the offsets that it has delivered, where Faust expects consecutive numbers."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._has_failed = False
        self._uncommitted: dict[TP, deque[int]] = defaultdict(deque)
        self._finished: dict[TP, set[int]] = defaultdict(set)
        self._awaiting_seek: set[TP] = set()
        self._send_to_agents = self.callback
        self.callback = self._deliver

    def _new_consumer_thread(self) -> _ConsumerThread:
        return _ConsumerThread(self, loop=self.loop, beacon=self.beacon)

    async def _deliver(self, message: Message) -> None:
        if self.app.topics.acks_enabled_for(message.topic):  # A table's changelog has no commits.
            self._uncommitted[message.tp].append(message.offset)

        if message.topic == cast("_App", self.app).facts_topic and not _is_fact(message):
            self.ack(message)
        else:
            await self._send_to_agents(message)

    def pause_partitions(self, tps: Iterable[TP]) -> None:
        paused = set(tps)
        self._awaiting_seek -= paused
        super().pause_partitions(paused)

    def resume_partitions(self, tps: Iterable[TP]) -> None:
        """In a rebalance, resume only the changelogs. The seek that ends it resumes the others."""
        resumed = set(tps)
        if self.app.rebalancing:
            self._awaiting_seek |= {tp for tp in resumed if not self._is_changelog_tp(tp)}
        super().resume_partitions(resumed - self._awaiting_seek)

    async def perform_seek(self) -> None:
        """Go back to the committed offsets, as after a rebalance. The records after them are delivered again."""
        self._uncommitted.clear()
        self._finished.clear()
        await super().perform_seek()

        super().resume_partitions(self._awaiting_seek)
        self._awaiting_seek.clear()

    async def on_partitions_revoked(self, revoked: set[TP]) -> None:
        """Save the acknowledgements, which Faust drops before its last commit for these partitions."""
        for tp in revoked:
            self._collect_acknowledgements(tp)
        await super().on_partitions_revoked(revoked)

    async def on_task_error(self, exc: BaseException) -> None:
        """Stop without another commit, because Faust acknowledges even the fact on which an agent has failed."""
        self._has_failed = True
        await self.crash(exc)

    async def _add_gap(self, tp: TP, offset_from: int, offset_to: int) -> None:
        """Keep no list of gaps."""

    def _collect_acknowledgements(self, tp: TP) -> None:
        self._finished[tp].update(self._acked.pop(tp, ()))
        self._acked_index.pop(tp, None)

    def _filter_tps_with_pending_acks(self, topics: Any = None) -> Iterator[TP]:
        return (tp for tp in self._uncommitted if topics is None or tp in topics or tp.topic in topics)

    def _new_offset(self, tp: TP) -> int | None:
        """Return the offset after the delivered records that are acknowledged, up to the first that is not."""
        if self._has_failed:
            return None

        self._collect_acknowledgements(tp)
        uncommitted = self._uncommitted[tp]
        acknowledged = self._finished[tp]
        next_offset = None
        while uncommitted and uncommitted[0] in acknowledged:
            offset = uncommitted.popleft()
            acknowledged.remove(offset)
            next_offset = offset + 1
        return next_offset


class _Transport(driver.Transport):
    Consumer = _Consumer


class _App(faust.App):
    facts_topic: str

    @property
    def web_server_url(self) -> Any:
        """The address for the worker's banner, which would otherwise name a server that does not run."""
        return "off" if self.boot_strategy.enable_web is False else super().web_server_url

    def _new_transport(self) -> _Transport:
        return _Transport(self.conf.broker_consumer, self)


def _is_fact(message: Message) -> bool:
    """Tell a fact from a tombstone, a control record, and a record that some program has sent by mistake."""
    if message.value is None or message.key == CONTROL_KEY.encode():
        return False
    return not is_stray(message.key, dict(message.headers or ()).items())
