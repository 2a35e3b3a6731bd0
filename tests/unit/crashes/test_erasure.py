"""Sweeps, erasures and legal holds that are interrupted at any step are finished later, and erase nothing else."""

import asyncio
import secrets

import pytest

from mnemolog.domain.ports.usage import UsageFilter, UsageRecord, UsageScope
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.server.retention.people import PeopleUpkeep
from mnemolog.server.retention.usage_log import FollowedOffsets, UsageEraser
from mnemolog.service.bus import propose_each
from mnemolog.workers.retention import sweeper
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.retention.sweeper import Retention
from tests.support import sample_commands
from tests.support.crashes.calls import ERRORS, Killed, each_crash
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.usage import MemoryUsage
from tests.support.erasure.services import make_context, make_services
from tests.support.given import KEY, NOON
from tests.support.simulation import invariants
from tests.support.town import Town

pytestmark = pytest.mark.unit


class Deployment(Town):
    """Sample data, together with a usage log, the use cases and the erasure workers."""

    def __init__(self):
        super().__init__()
        self.usage = MemoryUsage()

    def propose(self, envelopes):
        return propose_each(self.submit)(envelopes)

    def call(self, operation, key=None, **arguments):
        services = make_services(self.propose, self.log, self.store, self.partitions, usage=self.usage)
        return asyncio.run(services.call(make_context(key), operation, arguments))

    def record_search(self, user):
        key, scope = make_id(NOON, 0, user.encode(), 0), UsageScope("bot", user)
        asyncio.run(self.usage.write([UsageRecord(key, "acme", "client/a", "search", scope, NOON, NOON, 1, 1)]))

    def list_searchers(self):
        return sorted(record.scope.invoker for record in asyncio.run(self.usage.records(UsageFilter())))

    async def run_eraser(self):
        """Erase one fact at a time, so that every erasure has several steps."""
        for partition, sequencer in enumerate(self.sequencings):
            while await sequencer.step() is not None:
                pass
            while commands := proposals(sequencer.state, secrets.token_bytes, facts=1):
                await self.log.append(partition, commands)
                await sequencer.step()

    def compact(self):
        for partition in range(self.partitions):
            self.log.compact(partition, nulls=True)

    def restart(self):
        """Replace the sequencers with new ones that start from the compacted log."""
        self.compact()
        self.snapshots = [MemorySnapshot(KEY) for _ in self.snapshots]
        self.sequencings = [self._sequencing(partition) for partition in range(self.partitions)]
        for sequencer in self.sequencings:
            asyncio.run(sequencer.start())

    def find_words(self, *words):
        """Finish all erasures, check the log and the views, and return the words that remain in either."""
        asyncio.run(self.run_eraser())
        self.project()
        self.compact()
        text = repr(self.store.all_rows)
        for partition in range(self.partitions):
            invariants.sound(self.facts(partition), whole=False)
            rebuilt = asyncio.run(invariants.rebuilt(self.log, partition))
            assert invariants.dump(self.store, partition) == invariants.dump(rebuilt, partition)
            text += repr([record.value for record in self.facts(partition)])
        return [word for word in words if word in text]


@pytest.mark.parametrize("error", ERRORS)
def test_guarantee_7_a_sweep_that_fails_at_any_step_is_finished_by_the_next(error, monkeypatch):
    monkeypatch.setattr(sweeper, "BATCH", 2)

    async def sweep(worker, now):
        await worker.sweep(now)
        await worker.tick(now)

    def make_worker(deployment):
        index = StoreRetentionIndex(deployment.store, deployment.partitions)
        return Retention(index, deployment.propose, Rules(), secrets.token_bytes, usage=deployment.usage, rate=1e9)

    for crash in each_crash((Town, "submit"), (MemoryUsage, "remove"), error=error):
        deployment = Deployment()
        deployment.record_search("ann")
        deployment.say(
            sample_commands.add_event(count=2),
            sample_commands.delete_space(deployment.own, "ann"),
            sample_commands.set_retention(memory_days=30, message_days=30, usage_log_days=30),
        )
        deployment.now += 40 * DAY
        deployment.say(sample_commands.add_memory("recent memory"), sample_commands.add_message("recent message"))
        deployment.project()

        worker = make_worker(deployment)
        with crash:
            asyncio.run(sweep(worker, deployment.now))
        asyncio.run(sweep(make_worker(deployment) if error is Killed else worker, deployment.now))

        kept = ["recent memory", "recent message", "of another tenant"]
        assert deployment.find_words("knows ann", "hello", "likes tea", "ZX81", "diary", *kept) == kept
        assert not deployment.list_searchers()


def test_guarantee_7_the_eraser_continues_from_the_compacted_log_after_a_kill_at_any_step():
    for crash in each_crash((MemoryLog, "append", "commit")):
        deployment = Deployment()
        deployment.say(sample_commands.erase_owner(agent="coach"), sample_commands.erase("space", deployment.support))
        deployment.say(sample_commands.add_memory("written later", agent="coach"))
        with crash:
            asyncio.run(deployment.run_eraser())
        deployment.restart()

        kept = ["written later", "cook knows ann", "diary"]
        assert deployment.find_words("coach knows ann", "expert", "support", *kept) == kept
        assert not any(sequencer.state.erasing for sequencer in deployment.sequencings)


@pytest.mark.parametrize("finisher", ["worker", "retry"])
def test_guarantee_7_the_erasure_of_a_person_is_all_or_nothing_after_a_kill_at_any_step(finisher):
    """Once the first command is stored, the retention worker finishes the erasure without any retry."""
    words = ["knows ann", "hello", "diary", "expert"]
    for crash in each_crash((Town, "submit")):
        deployment = Deployment()
        ends = asyncio.run(deployment.command_ends())
        with crash:
            deployment.call("people.erase", "key", user="ann")
        has_begun = asyncio.run(deployment.command_ends()) != ends

        if finisher == "retry":
            assert deployment.call("people.erase", "key", user="ann").done
        else:
            upkeep = PeopleUpkeep(deployment.propose, deployment.store, deployment.partitions)
            asyncio.run(upkeep.resume_erasures())
            assert not asyncio.run(upkeep.count_open_erasures())

        is_erased = has_begun or finisher == "retry"
        assert deployment.find_words(*words, "likes tea") == ([] if is_erased else words) + ["likes tea"]
        assert ("acme/token/tk-ann" in repr(deployment.store.all_rows)) != is_erased


def test_guarantee_7_a_hold_that_is_killed_at_any_step_protects_everything_after_a_retry():
    for crash in each_crash((Town, "submit")):
        deployment = Deployment()
        ends = asyncio.run(deployment.command_ends())
        with crash:
            deployment.call("people.hold", user="ann")
        if asyncio.run(deployment.command_ends()) != ends:
            assert deployment.ask(sample_commands.erase_person("ann")).reason == "held"

        deployment.call("people.hold", user="ann")
        for agent in ("planner", "coach", "cook", "clerk"):
            assert deployment.ask(sample_commands.erase_owner(agent=agent)).reason == "held"


def test_guarantee_7_usage_records_are_erased_after_a_kill_at_any_step(tmp_path):
    steps = ((MemoryUsage, "remove", "redact"), (FollowedOffsets, "write"))
    for number, crash in enumerate(each_crash(*steps)):
        deployment = Deployment()
        for user in ("ann", "bob"):
            deployment.record_search(user)
        deployment.say(sample_commands.erase_owner(invoker="bob"))

        ports = (deployment.log, deployment.usage, FollowedOffsets(tmp_path / f"{number}.json"), 2)
        with crash:
            asyncio.run(UsageEraser(*ports, forget=lambda _: None).step())
        asyncio.run(UsageEraser(*ports, forget=lambda _: None).step())
        assert deployment.list_searchers() == ["ann"]
