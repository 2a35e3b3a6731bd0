"""Users known to several agents, on the real sequencers and views."""

from __future__ import annotations

from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.outcomes import Outcome
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    create_session,
    create_space,
    create_token,
    event,
)


class Town(Pipeline):
    """Ann has four agents, her own space, a session in the support space, and an event in Bob's session."""

    def __init__(self) -> None:
        super().__init__(2)
        for agent in ("planner", "coach", "cook", "clerk"):
            self.say(add_memory(f"{agent} knows ann", agent=agent), add_message("hello", agent=agent))
        self.say(add_memory("likes tea", invoker="bob"), create_token("tk-ann", user="ann"))
        self.own = self.say(create_space("ann", description="diary"))
        self.say(create_session(self.own, "ann", participants=["ann"]))
        support = self.support = self.say(create_space("support"))
        self.with_her = self.say(create_session(support, "support", participants=["ann"]))
        self.spoke = self.say(create_session(support, "support", participants=["bob"]))
        self.say(append_events(support, self.spoke, event(kind="expert", by="ann"), event(by="bob"), user="support"))
        self.without = self.say(create_session(support, "support", participants=["bob"]))
        self.say(add_memory("of another tenant"), tenant="bolt")
        self.project()

    async def command_ends(self):
        return [(await self.log.bounds(partition))[1] for partition in range(self.partitions)]

    async def submit(self, envelope: Envelope) -> Outcome:
        """Decide a command on the caller's loop, and project it."""
        record = encode_command(envelope)
        partition = partition_of(int(record.key), self.partitions)
        await self.log.append(partition, [record])
        transaction = await self.sequencings[partition].step()
        while await self.projectors[partition].step():
            pass
        assert transaction is not None
        return decode_outcome(transaction.outcomes[-1])
