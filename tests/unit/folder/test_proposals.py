"""On the embedded server, users' commands take priority over workers' proposals, and all are answered."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from mnemolog.domain.aggregates.maintenance import ExpireRecord, RecordTarget
from mnemolog.domain.codec import Envelope
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import make_id, slot_in
from mnemolog.domain.values.outcomes import Accepted, Outcome, Rejected
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.folder import pending_commands
from mnemolog.folder.log_loop import LogLoop
from mnemolog.server.data_folder import FolderFiles
from tests.support import sample_commands
from tests.support.given import NOON

pytestmark = pytest.mark.unit


def said(command: Command, n: int = 0) -> Envelope:
    """Return a user's command."""
    slot = slot_of_command("acme", f"u{n}", command) or 0
    return Envelope(f"u{n}", "acme", "client/x", slot, n.to_bytes(32, "big"), command)


def expiry(identifier: str) -> Envelope:
    """Return a proposal that expires a memory regardless of its age."""
    command = ExpireRecord(target=RecordTarget(kind="memory", id=identifier, cutoff=NOON * 2, policy=0))
    return Envelope(f"expire {identifier}", "acme", "worker/retention", slot_in(identifier), bytes(32), command)


def place(outcome: Outcome) -> int:
    assert outcome.source is not None
    return outcome.source.offset


@pytest.fixture
def core(tmp_path: Path) -> LogLoop:
    """Return a core that is not started, so submitted commands wait."""
    return LogLoop(FolderFiles(tmp_path), Rules())


def test_a_users_command_overtakes_waiting_proposals(core: LogLoop) -> None:
    proposals = [expiry(make_id(NOON, n, bytes(32), n)) for n in range(200)]

    async def story() -> None:
        waiting = asyncio.ensure_future(core.commands.propose(proposals))
        await asyncio.sleep(0)
        user = asyncio.ensure_future(core.commands.submit(said(sample_commands.add_memory("text"))))
        await asyncio.sleep(0)
        await asyncio.to_thread(core.start)
        assert place(await user) == 0
        outcomes = await waiting
        assert [outcome.command for outcome in outcomes] == [envelope.id for envelope in proposals]
        assert [place(outcome) for outcome in outcomes] == list(range(1, 201))
        assert all(isinstance(outcome.result, Rejected) for outcome in outcomes)

    try:
        asyncio.run(story())
    finally:
        core.stop()


def test_proposals_are_not_starved_by_constant_user_writes(core: LogLoop, monkeypatch: pytest.MonkeyPatch) -> None:
    """A few proposals run in each round. Otherwise due work could be postponed forever."""
    monkeypatch.setattr(pending_commands, "_BATCH_COMMANDS", 20)

    async def story() -> None:
        waiting = asyncio.ensure_future(
            core.commands.propose([expiry(make_id(NOON, n, bytes(32), n)) for n in range(10)])
        )
        users = [
            asyncio.ensure_future(core.commands.submit(said(sample_commands.add_memory("text"), n))) for n in range(100)
        ]
        await asyncio.sleep(0)
        await asyncio.to_thread(core.start)
        # Each round has 20 user commands and 3 proposals.
        assert [place(outcome) for outcome in await waiting] == [*range(20, 23), *range(43, 46), *range(66, 69), 89]
        await asyncio.gather(*users)

    try:
        asyncio.run(story())
    finally:
        core.stop()


def test_a_proposal_is_projected_before_it_is_answered(core: LogLoop) -> None:

    async def story() -> None:
        added = await core.commands.submit(said(sample_commands.add_memory("text")))
        assert isinstance(added.result, Accepted)
        memory = added.result.facts[0].subject
        due = expiry(memory)._replace(command=ExpireRecord(target=RecordTarget(kind="memory", id=memory,
            cutoff=added.result.facts[0].time + 1, policy=0)))  # fmt: skip
        (outcome,) = await core.commands.propose([due])
        assert isinstance(outcome.result, Accepted)
        (again,) = await core.commands.propose([due])
        assert isinstance(again.result, Rejected)
        await asyncio.to_thread(core.stop)
        with pytest.raises(Unavailable, match="stopping"):
            await core.commands.propose([due])

    core.start()
    try:
        asyncio.run(story())
    finally:
        core.stop()
