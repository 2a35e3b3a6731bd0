"""A release ends a legal hold, however it meets the workers that extend the hold to new data."""

import asyncio
import secrets

import pytest

from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context, Principal
from mnemolog.service.holds import Holds
from tests.support.wishes import add_memory
from tests.unit.gateway.native.test_people import Town

pytestmark = pytest.mark.unit


def open_holds(town, meanwhile=None, after=0):
    """Return the holds of one process. `meanwhile` happens when so many of its commands are decided."""
    decided = []

    async def propose(envelopes):
        for envelope in envelopes:
            if meanwhile and len(decided) == after:
                await meanwhile()
            decided.append(await town.submit(envelope))
        return decided[-len(envelopes) :]

    return Holds(CommandBus(propose, secrets.token_bytes), town.store, town.partitions)


def as_officer():
    return Context(Principal("acme", "officer"))


@pytest.fixture
def town():
    town = Town()
    asyncio.run(open_holds(town).place(as_officer(), "ann", "case 17"))
    town.say(add_memory("newer than the hold", agent="doctor"), add_memory("so is this", agent="nurse"))
    town.project()
    return town


@pytest.mark.parametrize("after", [0, 1, 4])
def test_an_extension_during_a_release_brings_no_hold_back(town, after):
    holds = open_holds(town, open_holds(town).extend, after)
    assert asyncio.run(holds.release(as_officer(), "ann"))
    assert not asyncio.run(holds.find())


@pytest.mark.parametrize("after", [0, 1])
def test_a_release_during_an_extension_leaves_no_hold(town, after):
    holds = open_holds(town, lambda: open_holds(town).release(as_officer(), "ann"), after)
    asyncio.run(holds.extend())
    assert not asyncio.run(holds.find())


def test_a_hold_that_is_placed_anew_during_an_extension_stays_whole(town):
    async def hold_anew():
        await open_holds(town).release(as_officer(), "ann")
        await open_holds(town).place(as_officer(), "ann", "case 18")

    holds = open_holds(town, hold_anew, after=1)
    asyncio.run(holds.extend())
    held = {agent for note in asyncio.run(holds.find()) for agent in note.agents}
    assert held == {"planner", "coach", "cook", "clerk", "doctor", "nurse"}
