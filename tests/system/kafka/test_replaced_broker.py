"""A broker that its cluster has replaced reports an old end of the log, and nobody believes it.

Some data is written before the broker is cut off, and some after. Each place that asks for an end, or that takes an
empty read for missing data, is then tried in a process that asks the replaced broker first. If the process reaches the
other brokers, it must give the same answer as one that never meets the replaced broker. Otherwise it must fail with an
error that can be retried.
"""

import asyncio
import io
import json
import re
from contextlib import aclosing, asynccontextmanager, redirect_stderr, redirect_stdout
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import kafka
import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from mnemolog import MemoryEvent, Publisher
from mnemolog.audit.transfer.copying import _has_foreign_commands
from mnemolog.cli.main import main
from mnemolog.cluster.broker_probes import list_needs
from mnemolog.cluster.clients import store
from mnemolog.cluster.deployment import KafkaDeployment
from mnemolog.cluster.log_pool import LogPool
from mnemolog.cluster.outcomes import Outcomes
from mnemolog.cluster.topic_repair import CannotRepair, _require_unused
from mnemolog.domain.codec import encode_command
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS, FACTS, INBOX, OUTCOMES
from mnemolog.projections.projector import Projector
from mnemolog.projections.vectors.indexer import belongs_to_log
from mnemolog.service.audit.change_feed import LogChanges
from mnemolog.settings.settings import Settings
from mnemolog.workers.inbox.offsets import find_unforwarded
from mnemolog.workers.log.kafka import offsets as kafka_offsets
from mnemolog.workers.log.kafka import probe as kafka_probe
from mnemolog.workers.log.kafka.expiry import fetch_ranges
from mnemolog.workers.log.kafka.internals import client as kafka_client
from mnemolog.workers.log.kafka.internals.client import get_client
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.probe import BrokerProbe
from mnemolog.workers.log.kafka.reader import PartitionReader
from mnemolog.workers.log.kafka.tail import tail_topic
from mnemolog.workers.sequencer.replay import load_state, replay
from mnemolog.workers.sequencer.standby import Standby
from tests.support import sample_commands
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.redis_servers import shared_redis
from tests.support.replaced_broker import refuse, start_three_brokers
from tests.support.system.gateways import surround
from tests.support.system.routers import start_router
from tests.support.system.sequencers import Sequencers, envelope, story
from tests.support.system.stack import Stack
from tests.support.waiting import until, until_async

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
CHANGES = ChangeFilter(tenant="local")
_CHANGING = re.compile(r"20\d\d-\d\d-\d\d[T ][\d:.]+|[\d.]+ m?s\b|version \d+ is live")


def write_data(site, http, age):
    """Write to every topic, with `age` in each text. Return the id of a memory that has been erased."""

    def add(user):
        return http.post(
            "/memories", json={"user": user, "text": f"{age} tea"}, headers={"Idempotency-Key": age + user}
        )

    for user in ("ann", f"{age}-user"):
        memory = until(lambda user=user: add(user), accept=lambda response: response.is_success, timeout=180).json()
    until(lambda: http.delete(f"/people/{age}-user?user={age}-user").is_success, timeout=120)
    owner = {"user": "ann", "agent": f"{age}-agent"}  # The usage log only names the owner if a read finds something.
    note = {"json": owner | {"text": "A note."}, "headers": {"Idempotency-Key": f"{age} note"}}
    until(lambda: http.post("/memories", **note).is_success, timeout=120)
    http.get("/memories", params=owner).raise_for_status()

    options = {"tenant": "local", "actor": "agent/shop", "topic_prefix": site.cluster.prefix, "inbox": True}
    with Publisher(site.healthy.servers, **options) as publisher:
        publisher.outcome(publisher.publish(MemoryEvent(user="bob", text=f"{age} coffee")), timeout=180)
    producer = kafka.KafkaProducer(bootstrap_servers=site.healthy.servers, acks="all")
    producer.send(site.cluster.topic(INBOX), json.dumps({"source": f"agent/{age}"}).encode()).get(60)
    producer.close()
    asyncio.run(until_async(lambda: find_unforwarded(site.healthy, 1), accept=lambda waiting: not waiting))
    until(lambda: f"{age} coffee" in http.get("/memories", params={"user": "bob"}).text)
    return memory["id"]


def read_end(servers, topic):
    """Ask with a client that we did not write."""
    consumer = kafka.KafkaConsumer(bootstrap_servers=servers)
    try:
        return next(iter(consumer.end_offsets([kafka.TopicPartition(topic, 0)]).values()))
    finally:
        consumer.close()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A stopped deployment, whose workers and gateway had to follow the new leaders to write its later data."""
    folder = tmp_path_factory.mktemp("replaced")
    with start_three_brokers(folder / "kafka") as three:
        cluster = three.create_topics()
        site = SimpleNamespace(three=three, cluster=cluster, healthy=three.reach_directly(cluster))
        site.redis = shared_redis()
        site.bare, site.unused, site.wide = three.create_topics(), three.create_topics(), three.create_topics(2)

        with Stack(cluster, site.redis, folder) as site.stack:
            worker, gateway = site.stack.start("worker", "all"), site.stack.start("serve", "--no-auth")
            worker.wait_ready()
            http = gateway.wait_ready().http
            write_data(site, http, "early")
            site.early_cursor = http.get("/audit/changes").json()["latest"]
            asyncio.run(decide(three.reach_directly(site.bare), folder, "early"))
            site.old_end = read_end(site.healthy.servers, cluster.topic(FACTS))

            three.cut()
            site.erased_memory = write_data(site, http, "late")
            site.late_cursor = http.get("/audit/changes").json()["latest"]
            asyncio.run(decide(three.reach_directly(site.bare), folder, "late"))
            asyncio.run(append_command(three.reach_directly(site.unused)))
            gateway.stop()
            worker.stop()
            site.key = folder / "audit.key"
            site.stack.run("audit", "sign", "--key", site.key, "--heads", folder / "heads")
            yield site


async def decide(cluster, folder, text):
    async with Sequencers(cluster, folder) as sequencers:
        await sequencers.tell(sample_commands.add_memory(text))


async def append_command(cluster):
    async with open_log(cluster) as log:
        await log.append(0, [encode_command(envelope(sample_commands.add_memory("late")))])


@asynccontextmanager
async def open_log(cluster):
    log = KafkaLog(cluster)
    try:
        yield log
    finally:
        await log.close()


@asynccontextmanager
async def open_views(site, cluster):
    views = store(Settings(redis=site.redis, topic_prefix=cluster.prefix, partitions=1))
    try:
        yield views
    finally:
        await views.close()


def open_deployment(site, cluster):
    return KafkaDeployment(Settings(kafka=cluster.servers, redis=site.redis, topic_prefix=cluster.prefix, partitions=1))


# ---- the places ------------------------------------------------------------------------------------------------------


async def find_end(_, cluster):
    async with open_log(cluster) as log:
        return await log.end(0)


async def find_bounds(_, cluster):
    async with open_log(cluster) as log:
        return await log.bounds(0)


async def read_beyond_the_old_end(site, cluster):
    async with open_log(cluster) as log:
        return await log.facts(0, site.old_end + 2, 1)


async def find_dead_letters(_, cluster):
    async with open_log(cluster) as log:
        return await log.find_dead_letters(0)


async def take_an_erasures_cutoff(site, cluster):
    return await open_deployment(site, cluster).command_ends()


async def find_the_end_of_the_inbox(_, cluster):
    return await fetch_ranges(cluster, INBOX)


async def find_the_commands_that_have_expired(site, cluster):
    async with open_log(site.healthy) as log:
        _, end = await log.bounds(0)
        (last,) = await log.commands(0, end - 1, 1)
    return await fetch_ranges(cluster, COMMANDS, last.time - 1_000)


async def find_the_commands_behind_facts(site, cluster):
    async with open_log(site.healthy) as log:
        late = await log.facts(0, site.old_end, 4)
    offsets = [fact.offset for fact in late if "source" in fact.headers]
    return await open_deployment(site, cluster).inbox.read_sources(0, offsets)


async def replay_a_snapshot(site, cluster):
    """A sequencer neither discards a snapshot that is ahead of the old end, nor rejects the commands as foreign."""
    snapshot = MemorySnapshot(bytes(32))
    async with open_log(site.healthy) as log:
        state = await load_state(log, 0, lambda: snapshot)
        await replay(log, 0, state)
        state.save()
    async with open_log(cluster) as log:
        state = await load_state(log, 0, lambda: snapshot)
        assert await replay(log, 0, state) == 0
    return state.position


async def stand_by(site, cluster):
    """The standby has followed the real leader, and its next read goes to the replaced broker."""
    snapshot = MemorySnapshot(bytes(32))
    snapshot.clear = pytest.fail
    async with open_log(site.healthy) as healthy, open_log(cluster) as log:
        standby = Standby(healthy, lambda: snapshot, 0)
        await until_async(standby.catch_up)
        standby._log = log
        return (await standby.hand_over()).position


async def project(site, cluster):
    async with open_log(cluster) as log, open_views(site, cluster) as views:
        views.discard = pytest.fail
        projector = Projector(log, views, peek_end=log.peek_end)
        await until_async(projector.step, accept=lambda count: not count)
        return projector.checkpoint


async def check_the_index(site, cluster):
    async with open_log(cluster) as log, open_views(site, cluster) as views:
        assert await belongs_to_log(log, 0, await views.checkpoint(0))
    return True


async def start_a_router(site, cluster):
    """The router neither rewinds nor reports a recreated inbox."""
    async with start_router(cluster) as router:
        assert router.position == (await fetch_ranges(site.healthy, INBOX))[0].stop
        assert not await router.step()
    return True


async def read_the_feed(site, cluster, read):
    async with open_views(site, cluster) as views, aclosing(LogPool(cluster)) as logs:
        feed = LogChanges(logs.borrow, views)
        page = await read(feed)
        assert await read(feed) == page  # This time, the connections are reused.
        return page.entries, page.after


async def follow_the_feed(site, cluster):
    return await read_the_feed(site, cluster, lambda feed: feed.poll(CHANGES, site.early_cursor, 100))


async def resume_the_feed_beyond_the_old_end(site, cluster):
    return await read_the_feed(site, cluster, lambda feed: feed.poll(CHANGES, site.late_cursor, 100))


async def read_the_newest_page_of_the_feed(site, cluster):
    return await read_the_feed(site, cluster, lambda feed: feed.page(CHANGES, None, 100))


async def tail_the_outcomes(_, cluster):
    async with aclosing(tail_topic(cluster, OUTCOMES, 3)) as pages:
        return [record.offset for record in await anext(pages)]


async def check_that_a_topic_is_unused(site, cluster):
    unused = replace(site.unused, servers=cluster.servers)
    try:
        with pytest.raises(CannotRepair, match="records have been written"):
            await _require_unused(unused, SimpleNamespace(name=unused.topic(COMMANDS), partitions=1))
    except KafkaError as error:  # `repair_topic` reports this error.
        raise Unavailable(str(error)) from error
    return True


async def check_that_the_target_of_a_move_is_empty(site, cluster):
    async with open_log(replace(site.unused, servers=cluster.servers)) as log:
        return await _has_foreign_commands(log, 0)


def run_command(line):
    """Return a place that runs a command, and returns what it prints and writes, apart from what each run changes."""

    def run_in_folder(site, cluster):
        out, err = io.StringIO(), io.StringIO()
        with pytest.MonkeyPatch.context() as patch, TemporaryDirectory() as folder:
            surround(patch, cluster, site.redis)
            patch.chdir(folder)
            with redirect_stdout(out), redirect_stderr(err):
                code = main(line.format(erased=site.erased_memory, key=site.key).split())
            files = {path.name: path.read_text().splitlines() for path in Path().rglob("*.jsonl")}
        if code and "mnemolog: " in err.getvalue():
            raise Unavailable(err.getvalue())
        assert out.getvalue() or err.getvalue() or files
        return _CHANGING.sub("", str((code, out.getvalue() or err.getvalue(), files)))

    async def run(site, cluster):
        return await asyncio.to_thread(run_in_folder, site, cluster)

    run.__name__ = line
    return run


PLACES = [
    find_end,
    find_bounds,
    read_beyond_the_old_end,
    find_dead_letters,
    take_an_erasures_cutoff,
    find_the_end_of_the_inbox,
    find_the_commands_that_have_expired,
    find_the_commands_behind_facts,
    replay_a_snapshot,
    stand_by,
    project,
    check_the_index,
    start_a_router,
    follow_the_feed,
    resume_the_feed_beyond_the_old_end,
    read_the_newest_page_of_the_feed,
    tail_the_outcomes,
    check_that_a_topic_is_unused,
    check_that_the_target_of_a_move_is_empty,
    run_command("audit verify --json"),
    run_command("audit replay --tenant local --json"),
    run_command("audit show --tenant local --agent assistant --user ann --json"),
    run_command("audit export copy"),
    run_command("audit usage --tenant local --agent late-agent --user ann --actor anonymous --json"),
    run_command("audit prove-erasure {erased} --key {key} --out receipt.json"),
    run_command("erasures list erasures.jsonl"),
    run_command("topics dead-letters"),
    run_command("projections status"),
    run_command("projections rebuild"),
]


@story
async def test_the_replaced_broker_reports_an_old_end(site, monkeypatch):
    """Without this, the other tests would prove nothing."""
    site.three.mislead(monkeypatch)
    async with open_log(site.cluster) as log:
        assert await log.peek_end(0) == site.old_end < await log.end(0)
        assert await log.peek_end(0) > site.old_end


@pytest.mark.parametrize("place", PLACES, ids=lambda place: place.__name__)
@story
async def test_guarantee_5_an_old_end_gives_no_wrong_answer(site, monkeypatch, place):
    expected = await place(site, site.healthy)
    assert expected

    site.three.mislead(monkeypatch)
    assert await place(site, site.cluster) == expected

    site.three.mislead(monkeypatch, alone=True)
    monkeypatch.setattr(kafka_offsets, "_TIMEOUT_SECONDS", 1.5)
    with pytest.raises(Unavailable, match=r"broker|Kafka|committed offsets") as failure:
        await place(site, site.cluster)
    assert not re.search("restore|recovery.md|lost", str(failure.value))


# ---- following the real leader ---------------------------------------------------------------------------------------


@story
async def test_guarantee_1_a_sequencer_takes_over_during_the_cut_and_repeats_no_fact(site, monkeypatch, tmp_path):
    site.three.mislead(monkeypatch)
    async with Sequencers(site.bare, tmp_path) as sequencers:
        assert await sequencers.drain() == []
        await sequencers.tell(sample_commands.add_memory("after the takeover"))
        keys = [fact.key for fact in await sequencers.facts() if "@" in fact.key]
    assert len(set(keys)) == len(keys) == 3


@story
async def test_an_idle_reader_leaves_the_replaced_broker(site, monkeypatch):
    """Nothing asks for an end, and the broker reports no error, so only the periodic check can move the reader."""
    monkeypatch.setattr(kafka_client, "CHECK_SECONDS", 1)
    site.three.mislead(monkeypatch)
    async with open_log(site.cluster) as log:
        assert not await log.facts(0, site.old_end, 1)
        await until_async(lambda: log.facts(0, site.old_end, 1), timeout=60)


@story
async def test_a_gateway_listens_for_outcomes_from_the_real_end(site, monkeypatch):
    site.three.mislead(monkeypatch)
    outcomes = Outcomes(site.cluster, lambda _: None)
    outcomes.start()
    await outcomes.wait_until_listening()
    await outcomes.stop()
    assert list(outcomes._next_offsets.values()) == [read_end(site.healthy.servers, site.cluster.topic(OUTCOMES))]


@story
async def test_a_reader_does_not_stay_on_a_former_leader(site):
    """A follower would answer newer fetches too, but learns of each commit late."""
    reader, tp = PartitionReader(site.healthy, FACTS, 0), TopicPartition(site.cluster.topic(FACTS), 0)
    try:
        await reader.read(0, 1)
        view = get_client(reader._consumer).cluster
        described = view._partitions[tp.topic][0]
        follower = 3 - described.leader
        view._partitions[tp.topic][0] = described._replace(leader=follower)

        assert await reader.read(0, 1)
        assert view.leader_for_partition(tp) == described.leader
    finally:
        await reader.close()


@pytest.mark.parametrize(
    ("role", "lost", "unusable"), [("projector", 2, {1}), ("extraction", 2, {1}), ("router", 2, {0, 1})]
)
@story
async def test_a_worker_reports_the_partitions_that_need_a_broker_that_it_cannot_reach(
    site, monkeypatch, role, lost, unusable
):
    """After the cut, broker 1 leads the first partition of each topic, and broker 2 the second."""
    monkeypatch.setattr(kafka_probe, "_QUIET_SECONDS", 0)
    cluster = site.three.reach_directly(site.wide)
    await fetch_ranges(cluster, FACTS)
    async with aclosing(BrokerProbe(cluster, list_needs(cluster, role))) as brokers:
        assert await brokers.probe() == await brokers.probe() == {}

        with monkeypatch.context() as patch:
            refuse(patch, cluster, {lost})
            errors = await brokers.probe()
        assert errors.keys() == unusable
        assert all(site.three.brokers[lost].servers in error for error in errors.values())
        assert await brokers.probe() == {}


@story
async def test_a_worker_probes_only_the_brokers_that_it_needs(site, monkeypatch):
    monkeypatch.setattr(kafka_probe, "_QUIET_SECONDS", 0)
    monkeypatch.setattr(kafka_client, "CHECK_SECONDS", 600)
    await fetch_ranges(site.healthy, FACTS)
    tried = refuse(monkeypatch, site.healthy, {2})
    async with aclosing(BrokerProbe(site.healthy, list_needs(site.healthy, "projector"))) as brokers:
        assert await brokers.probe() == await brokers.probe() == {}
    assert tried == {1}


@story
async def test_a_sequencer_also_needs_its_transaction_coordinator(site, monkeypatch):
    """Broker 1 leads every topic of these deployments, so only a coordinator can be on broker 2."""
    monkeypatch.setattr(kafka_probe, "_QUIET_SECONDS", 0)
    await fetch_ranges(site.healthy, FACTS)
    needs = list_needs(site.healthy, "sequencer")
    admin = kafka.KafkaAdminClient(bootstrap_servers=site.healthy.servers)
    (states,) = admin.describe_topics(["__transaction_state"])
    admin.close()
    leaders = {one["partition_index"]: one["leader_id"] for one in states["partitions"]}

    refuse(monkeypatch, site.healthy, {2})
    for key in "abcd":  # Kafka chooses the partition by the id's hash, which is the code of a single letter.
        named = needs._replace(name_coordinator=lambda _, key=key: needs.name_coordinator(0)._replace(key=key))
        async with aclosing(BrokerProbe(site.healthy, named)) as brokers:
            await brokers.probe()
            assert bool(await brokers.probe()) == (leaders[ord(key) % len(leaders)] == 2)


def test_guarantee_7_an_erasure_covers_data_that_the_replaced_broker_never_saw(site, monkeypatch, capsys, tmp_path):
    """The data is acknowledged but not decided yet, so the views cannot expose the old end. This test runs last."""
    options = {"tenant": "local", "actor": "agent/shop", "topic_prefix": site.cluster.prefix, "inbox": False}
    with Publisher(site.healthy.servers, **options) as publisher:
        publisher.publish(MemoryEvent(user="ann", text="undecided tea"))
    site.stack.start("worker", "all")

    surround(monkeypatch, site.cluster, site.redis, data=str(tmp_path))
    site.three.mislead(monkeypatch)
    until(lambda: main(["people", "erase", "ann", "--tenant", "local"]) == 0, timeout=240)
    capsys.readouterr()
    assert main(["audit", "replay", "--tenant", "local", "--json"]) == 0
    replayed = capsys.readouterr().out
    assert "late coffee" in replayed
    assert " tea" not in replayed
