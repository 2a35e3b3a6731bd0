"""Simulate user erasures amid writes, crashes, lagging partitions, late commands and repeated calls.

The checks rely only on when each text was published, when calls started and returned, and the log's bytes.
"""

import re
from collections import defaultdict
from contextlib import suppress
from unittest.mock import patch

from mnemolog.domain.aggregates.memory import Keyed, NewMemory, PutMemory
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.service.erasure import cutoff as erasure_cutoff
from mnemolog.service.errors import ServiceError
from mnemolog.service.people.models import PersonRef
from tests.support import sample_commands
from tests.support.erasure.services import make_context, make_services
from tests.support.exports import read_export
from tests.support.simulation.faults import Crash
from tests.support.simulation.world import World

PEOPLE = ("ann", "bob")


class ForgettingWorld(World):
    def __post_init__(self):
        super().__post_init__()
        self.services = make_services(self.send, self.reader, self.store, self.partitions, entropy=self.dice.randbytes)
        self.texts = defaultdict(set)
        self.must_go, self.may_go = set(), set()
        self.calls = {}
        """The writes that were acknowledged before an erasure's first attempt, by user and idempotency key."""
        self.answers = {}
        self.delayed = []
        self.faulty = True

    async def live(self, moments):
        with self.small(), patch.object(erasure_cutoff, "BACKOFF_SECONDS", ()):
            for _ in range(moments):
                with suppress(Crash, ServiceError):
                    await self.dice.choices([self.stir, self.forget, self.services.ports.people.resume], [8, 2, 1])[0]()
            self.faulty = False
            while self.delayed:
                await self.deliver_late(0)
            await self.finish()
            await self.services.ports.people.resume()
            await self.finish()

    async def stir(self):
        """Perform one random action. The clock jumps both ways, so nothing can rely on it."""
        self.now += self.dice.choice([0, 0, 1_000, 60_000_000, -60_000_000])
        usual = [self.write, self.write, self.decide, self.project]
        faults = [self.decide_and_crash, self.take_over, self.project_and_crash, self.deliver_late, self.compact]
        await self.dice.choice([*usual * 3, *faults, self.propose])(self.dice.randrange(self.partitions))

    async def write(self, _):
        user, agent, text = self.dice.choice(PEOPLE), self.dice.choice("abc"), f"text-{self.dice.randbytes(6).hex()}"
        commands = [
            sample_commands.add_memory(text, agent=agent, invoker=user),
            sample_commands.add_message(text, agent=agent, invoker=user),
            sample_commands.create_space(user, description=text),
        ]
        # An update is erased together with the item that it modifies.
        if all(call in self.answers for call in self.calls if call[0] == user):
            commands.append(
                PutMemory(target=Keyed(agent=agent, invoker=user, key="k"), parts=(NewMemory(content=text),))
            )
        await self.append(self.services.ports.bus.make_envelope(make_context(), text[5:], self.dice.choice(commands)))
        self.texts[user].add(text)

    async def append(self, envelope):
        await self.publisher.append(envelope.slot % self.partitions, [encode_command(envelope)])

    async def deliver_late(self, _):
        if self.delayed:
            await self.append(self.delayed.pop(self.dice.randrange(len(self.delayed))))

    async def send(self, envelopes):
        """Send commands, sometimes simulating a timeout or a crash with a command in flight."""
        for envelope in envelopes:
            if self.faulty and self.dice.random() < 0.1:
                self.delayed.append(envelope)
                raise Crash
            while self.faulty and self.dice.random() < 0.5:
                await self.stir()
            await self.append(envelope)
        if self.faulty and self.dice.random() < 0.1:
            raise Unavailable
        for partition in sorted({envelope.slot % self.partitions for envelope in envelopes}):
            history = self.histories[partition]
            while history.decided <= history.commands[-1].offset:
                await self.decide(partition)
            while await self.projectors[partition].step():
                pass
        return self.outcomes_of([envelope.id for envelope in envelopes])

    async def forget(self):
        new = (self.dice.choice(PEOPLE), self.dice.randbytes(4).hex())
        user, key = call = self.dice.choice([new, *self.calls])
        before = self.calls.setdefault(call, set(self.texts[user]))
        if call not in self.answers:
            self.may_go |= self.texts[user]
        try:
            result = await self.services.people.erase(make_context(key), PersonRef(user=user))
        except ServiceError as error:
            if error.reason == "late":
                return
            assert (error.reason, call in self.answers) == ("not-found", False)  # noqa: PT017 -- either may happen
            del self.calls[call]
        else:
            assert result.done
            assert self.answers.setdefault(call, result.id) == result.id
        self.must_go |= before
        assert not before & find_texts(await read_export(self.store, user, self.partitions))

    async def judge_cutoffs(self):
        stored = set()
        for partition in range(self.partitions):
            stored |= find_texts([record.value for record in await self.reader.facts(partition, 0, 1_000_000)])
        assert not stored & self.must_go, "acknowledged before the call, but still there"
        assert set().union(*self.texts.values()) - self.may_go <= stored, "written later, but erased"
        assert not await self.services.ports.people.views.list_holds_and_erasures()


def find_texts(anything):
    return set(re.findall(r"text-[0-9a-f]{12}", repr(anything)))
