"""Legal holds. One is recorded in each slot with data of the person, because each slot decides by itself."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from mnemolog.domain.aggregates.person import ClosePerson, HoldOf, HoldPerson, PersonIn, PersonNote, Things
from mnemolog.domain.idempotency import WORKERS
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values.ids import slot_of
from mnemolog.projections.people import HoldOrErasure, StorePeople
from mnemolog.projections.person_records import RecordFinder, Records
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context, Principal

ACTOR = f"{WORKERS}retention"


class Holds:
    """Places, extends and ends holds. Only what is missing is sent, so a repeat needs no idempotency key."""

    def __init__(self, bus: CommandBus, store: Store, partitions: int) -> None:
        self._bus = bus
        self._people = StorePeople(store, partitions)
        self._finder = RecordFinder(store, partitions)

    async def find(self, tenant: str | None = None, user: str | None = None) -> Sequence[HoldOrErasure]:
        """Return the holds of all tenants, of one, or of a person."""
        return [note for note in await self._people.notes(tenant, user) if note.what == "hold"]

    async def find_records(self, tenant: str) -> dict[str, Records]:
        """Return the data of each person under a hold."""
        users = sorted({note.user for note in await self.find(tenant)})
        return {user: await self._finder.find_person(tenant, user) for user in users}

    async def find_holders(self, tenant: str, slot: int, thing: Records) -> list[str]:
        """Return the people whose holds would refuse a command that erases an owner's data, a space or a session.

        A command is decided by the holds in its slot, which may not cover yet what is newer than they are.
        """
        notes = [note for note in await self.find(tenant) if note.slot == slot]
        if thing.owners:
            return sorted({note.user for note in notes for agent in note.agents if (agent, note.user) in thing.owners})
        users = sorted({note.user for note in notes})
        return name_holders({user: await self._finder.find_person(tenant, user) for user in users}, thing)

    async def place(self, ctx: Context, user: str, reason: str | None) -> None:
        """Hold all that is stored about a person now."""
        records = await self._finder.find_person(ctx.tenant, user)
        slots: dict[int, set[str]] = {slot: set() for slot in (slot_of(ctx.tenant), *records.find_slots(ctx.tenant))}
        for agent, _ in records.owners:
            slots[slot_of(ctx.tenant, agent, user)].add(agent)
        known: dict[int, set[str]] = defaultdict(set)
        for note in await self.find(ctx.tenant, user):
            known[note.slot].update(note.agents)
        missing = [
            HoldPerson(target=PersonIn(user=user, slot=slot), parts=(HoldOf(reason=reason, agents=sorted(agents)),))
            for slot, agents in slots.items()
            if slot not in known or not agents <= known[slot]
        ]
        await self._bus.send_steps(ctx, missing)

    async def release(self, ctx: Context, user: str) -> bool:
        """End a person's hold; return whether there was one."""
        notes = await self.find(ctx.tenant, user)
        await self._bus.send_steps(ctx, [ClosePerson(target=PersonNote(id=n.id), parts=(Things(),)) for n in notes])
        return bool(notes)

    async def extend(self, tenant: str | None = None) -> None:
        """Hold what has been stored about people since their holds were placed."""
        reasons = {(note.tenant, note.user): note.reason for note in await self.find(tenant)}
        for (whose, user), reason in reasons.items():
            await self.place(Context(Principal(whose, ACTOR)), user, reason)


def name_holders(under_hold: dict[str, Records], left: Records) -> list[str]:
    """Return the people whose holds keep these records."""
    users = {user for _, user in left.owners}
    sessions = {*left.sessions, *(event.session for event in left.events)}
    return [
        user
        for user, records in under_hold.items()
        if user in users
        or records.sessions.keys() & sessions
        or left.spaces & {*records.spaces, *records.sessions.values()}
    ]


def select_held(records: Records, under_hold: dict[str, Records]) -> Records:
    """Return those of the records that the holds of these people keep."""
    sessions = {session for theirs in under_hold.values() for session in theirs.sessions}
    spaces = {space for theirs in under_hold.values() for space in (*theirs.spaces, *theirs.sessions.values())}
    return Records(
        owners={owner: below for owner, below in records.owners.items() if owner[1] in under_hold},
        spaces=records.spaces & spaces,
        sessions={session: space for session, space in records.sessions.items() if session in sessions},
        events=[event for event in records.events if event.session in sessions],
    )
