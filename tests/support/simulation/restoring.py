"""Simulate a backup and restore amid writes, holds, undos, erasures and clock jumps.

The checks compare three sets of views: those of the backup, the final state, and the restored state.
"""

import copy
from collections import defaultdict
from contextlib import suppress
from unittest.mock import patch

from mnemolog.audit.transfer import erasure_list, list_file
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryUpdated
from mnemolog.domain.codec import encode_command
from mnemolog.domain.copies.reversal import reverse
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.projections.people import StorePeople
from mnemolog.projections.queries import StoreQueries
from mnemolog.server.ports import AuditLog
from mnemolog.server.retention.erasure_list import apply
from mnemolog.service.erasure import cutoff as erasure_cutoff
from mnemolog.service.errors import ServiceError
from mnemolog.service.people.models import NewHold, PersonRef
from tests.support import sample_commands
from tests.support.erasure.services import make_context, make_services
from tests.support.simulation import invariants
from tests.support.simulation.faults import Crash
from tests.support.simulation.judge import QUESTIONS
from tests.support.simulation.world import World

PEOPLE = ("ann", "bob", "u1", "u2")


class RestoringWorld(World):
    def __post_init__(self):
        super().__post_init__()
        self.services = make_services(self.send, self.reader, self.store, self.partitions, entropy=self.dice.randbytes)
        self.clients.may_edit = False  # A restore cannot replay an edit, because the new question is lost.
        self.backups = []
        self.mortality = 0

    async def live(self, moments):
        actions = [self.stir, self.write, self.undo, self.retire, self.hold, self.release, self.forget, self.back_up]
        with self.small(), patch.object(erasure_cutoff, "BACKOFF_SECONDS", ()):
            for _ in range(moments):
                self.now += self.dice.choice([0, 1, 1_000, 1_000, 3 * DAY, -3 * DAY])
                with suppress(ServiceError):
                    await self.dice.choices(actions, [20, 6, 6, 3, 3, 2, 1, 2])[0]()
            await self.settle_all()

    async def stir(self):
        partition = self.dice.randrange(self.partitions)
        await self.speak(partition)
        others = [self.decide, self.decide, self.decide_and_crash, self.propose, self.project, self.compact]
        await self.dice.choice(others)(partition)

    async def write(self):
        text, user = self.dice.randbytes(4).hex(), self.dice.choice(PEOPLE[:2])
        commands = [sample_commands.add_memory(text, invoker=user), sample_commands.add_message(text, invoker=user)]
        await self.submit(
            self.dice.choice([*commands, *[sample_commands.put_memory(self.dice.choice("kl"), text)] * 3])
        )

    async def retire(self):
        if memories := self.clients.learners.memories:
            command = self.dice.choice(
                [sample_commands.retire_memory, sample_commands.retire_memory, sample_commands.restore_memory]
            )
            await self.submit(command(self.dice.choice(memories)))

    async def undo(self):
        """Undo a memory's latest writes as the planner would, or withdraw or reinstate a message."""
        learners = self.clients.learners
        if learners.groups and self.dice.random() < 0.3:
            step = {"message": self.dice.choice(list(learners.groups)), "withdrawn": self.dice.random() < 0.7}
            await self.submit(sample_commands.undo(step))
        elif learners.memories:
            facts = self.read_histories()[self.dice.choice(learners.memories)]
            first = len(facts) - self.dice.randint(1, 2)
            if steps := reverse(facts, lambda fact: fact.version >= first).steps:
                await self.submit(sample_commands.undo(*map(dump_given, steps)))

    async def hold(self):
        await self.settle_all()
        await self.services.people.hold(make_context(), NewHold(user=self.dice.choice(PEOPLE), reason="a lawsuit"))

    async def release(self):
        await self.settle_all()
        if holds := await self.services.ports.people.holds.find():
            await self.services.people.release(make_context(), PersonRef(user=self.dice.choice(holds).user))

    async def forget(self):
        await self.settle_all()
        await self.services.people.erase(make_context(), PersonRef(user=self.dice.choice(PEOPLE)))

    async def back_up(self):
        """Copy the topics in their current state, including undecided commands and unfinished erasures."""
        self.backups.append(copy.deepcopy((self.memory_log._partitions, self.histories)))

    async def submit(self, command):
        await self.services.ports.bus.send_steps(make_context(), [command])

    async def send(self, envelopes):
        for envelope in envelopes:
            await self.publisher.append(envelope.slot % self.partitions, [encode_command(envelope)])
            if self.dice.random() < self.mortality:
                raise Crash
        await self.settle_all()
        return self.outcomes_of([envelope.id for envelope in envelopes])

    async def settle_all(self):
        for partition in range(self.partitions):
            await self.settle(partition)
            self.learn(partition)

    def read_histories(self):
        histories = defaultdict(list)
        for history in self.histories:
            for fact in invariants.facts_of(history.records):
                histories[fact.subject].append(fact)
        return histories

    async def read_visible(self):
        """Return the visible memories, messages, spaces and sessions by id."""
        queries, rows = StoreQueries(self.store, self.partitions), {}
        for kind in ("memory", "message", "space", "session"):  # a session is hidden with its space
            read = {"memory": queries.memory, "message": queries.message}.get(kind)
            for tenant, identifier in self.clients.ids[kind]:
                in_sight = kind != "session" or self.clients.spaces[identifier] in rows
                if in_sight and await queries.live(tenant, kind, identifier):
                    rows[identifier] = await read(tenant, identifier) if read else {}
        return rows

    async def read_held(self):
        return {note.user for note in await self.services.ports.people.holds.find()}

    async def open_backup(self, backup):
        world = RestoringWorld(self.seed)  # the same seed produces the same rules and partitions
        world.memory_log._partitions[:], world.histories[:] = copy.deepcopy(backup)
        world.dice.seed(self.dice.random())
        world.now = self.now + self.dice.choice([DAY, -DAY])
        await world.settle_all()
        return world

    async def judge_restores(self, path):
        """Restore some backups while repeatedly killing the restore, and return counts of the reapplied operations."""
        repeated = defaultdict(int)
        with self.small():
            await erasure_list.write(self.reader, self.partitions, path, to_text(self.now))
            erasures = list_file.read(path)
            for backup in self.backups[-2:]:
                world = await self.open_backup(backup)
                before, histories = await world.read_visible(), world.read_histories()
                people = StorePeople(world.store, world.partitions)
                arguments = AuditLog(world.reader, world.partitions), world.send, world.store, erasures, lambda *_: None
                for world.mortality in (self.dice.choice([0, 0.3]), 0):
                    with suppress(Crash):
                        result = await apply(*arguments)
                        for what in ("erased", "held", "released", "revised"):
                            repeated[what] += getattr(result, what)
                    await world.settle_all()
                await self.judge_restored(world, before, histories, result.warnings)
                lasting = {user for user in await self.read_held() if (await people.person("acme", user)).known}
                assert lasting <= await world.read_held() <= await self.read_held(), "holds"
                again = await apply(*arguments)
                assert (again.erased, again.held, again.released, again.revised) == (0, 0, 0, 0), "applied twice"
                for question in ("views", "chains", "audit"):
                    await QUESTIONS[question](world)
        return repeated

    async def judge_restored(self, world, before, backed_up, warnings):
        """Check the restored views.

        A memory may stay retired, with a warning, if the write that freed its key was lost.
        """
        final, restored, histories = await self.read_visible(), await world.read_visible(), self.read_histories()
        assert restored.keys() == before.keys() & final.keys(), "something came back, or was lost"
        for identifier, row in restored.items():
            if describe_standing(row) != describe_standing(final[identifier]):
                assert row.get("retired"), identifier
                assert has_rival(row, restored.values()), identifier
                assert any(identifier in line and "has the same key" in line for line in warnings), identifier
            writes = [fact.payload for fact in histories[identifier] if is_write(fact)]
            known = [fact.payload.content for fact in backed_up[identifier] if is_write(fact)]
            if writes and getattr(writes[-1], "undo", None) and writes[-1].content in known:
                out_of_sight = row.get("retired") == "undone" or has_lost_its_key(row, restored.values(), world.now)
                assert row["content"] == writes[-1].content or out_of_sight, "an undone text is back"
        for tenant in ("acme", "bolt"):
            policies = [await StoreQueries(one.store, one.partitions).policy(tenant) for one in (self, world)]
            for days in ("memory_days", "message_days"):
                assert len({(policy or {}).get(days) for policy in policies}) == 1, "the retention policy"


def has_lost_its_key(row, rows, now):
    """Return whether a memory has expired and another has its key. An undo cannot make such a memory current again."""
    return 0 < (row.get("expires") or 0) <= now and has_rival(row, rows)


def has_rival(row, rows):
    """Return whether another active memory has the same key."""
    if not row.get("key"):
        return False
    rivals = (other for other in rows if other is not row and not other.get("retired"))
    return any(all(other.get(name) == row[name] for name in ("agent", "invoker", "key")) for other in rivals)


def is_write(fact):
    return isinstance(fact.payload, MemoryAdded | MemoryUpdated)


def describe_standing(row):
    """Return whether a caller retired or withdrew a row. Replacement and expiry are derived, so they are ignored."""
    return row.get("retired") in {"removed", "undone"}, bool(row.get("withdrawn"))
