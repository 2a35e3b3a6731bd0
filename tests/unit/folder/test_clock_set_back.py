"""The machine's clock is set back between two runs of the embedded server, and during a run."""

from __future__ import annotations

import asyncio
import uuid
from pathlib import Path

import pytest

from mnemolog.domain.codec import Envelope
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.outcomes import Accepted, Landed, Outcome, Reason, Rejected
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.folder.log_loop import LogLoop
from mnemolog.process.clock import SteadyClock
from mnemolog.server.data_folder import FolderFiles, SequencingLock
from tests.support import sample_commands
from tests.support.clocks import set_clock
from tests.support.logs import read_facts
from tests.support.simulation import invariants

pytestmark = pytest.mark.unit

HOUR = 3_600 * SECOND


def test_guarantee_4_setting_the_clock_back_an_hour_loses_no_data_and_keeps_the_order(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Numbers and timestamps keep increasing, and event tokens and retries still work."""
    real, back = SteadyClock().now, [0]
    set_clock(monkeypatch, lambda: real() - back[0])

    async def story() -> None:
        space = await sent(data, sample_commands.create_space())
        session = await sent(data, sample_commands.create_session(space))
        first = sample_commands.append_events(space, session, sample_commands.event("first"))
        key = str(uuid.uuid4())
        before = await told(data, first, key)
        back[0] = HOUR
        after, repeat = await told(data, sample_commands.append_events(space, session)), await told(data, first, key)
        assert [landed(o).subject for o in (before, after)] == ["event/0", "event/1"]
        assert landed(after).time > landed(before).time
        assert isinstance(repeat.result, Accepted)
        assert repeat.result.repeated
        token = to_text(landed(before).time)
        change = sample_commands.update_events(space, session, sample_commands.change(0, "new", created_at=token))
        won, lost = await told(data, change), await told(data, change)
        assert landed(won).time > landed(after).time
        assert isinstance(lost.result, Rejected)
        assert lost.result.reason is Reason.STALE_EVENT
        log = FolderFiles(data).log()
        invariants.sound(await read_facts(log), whole=True)
        await log.close()

    asyncio.run(story())


def landed(outcome: Outcome) -> Landed:
    """Return the first fact of an accepted command."""
    assert isinstance(outcome.result, Accepted), outcome
    return outcome.result.facts[0]


async def sent(data: Path, command: Command) -> str:
    """Send a command, and return the id of the record it created."""
    return str(landed(await told(data, command)).subject)


async def told(data: Path, command: Command, key: str = "") -> Outcome:
    """Start the server core, send one command, stop the core, and return the outcome."""
    folder = FolderFiles(data)
    with SequencingLock(folder):
        core = LogLoop(folder, Rules())
        core.start()
        try:
            identifier = key or str(uuid.uuid4())
            slot = slot_of_command("acme", identifier, command) or 0
            return await core.commands.submit(Envelope(identifier, "acme", "token/t", slot, bytes(32), command))
        finally:
            core.stop()
