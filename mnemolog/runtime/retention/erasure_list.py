"""`mnemolog erasures list` and `apply`: list what was erased from a log, and erase it again after a restore.

The log is never changed directly. The sequencer gets commands to erase what has come back, so chains, views and vectors
follow as after any erasure (ADR 0015).
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator, Sequence

from mnemolog.audit.transfer.erasure_list import ErasureRecord, Erasures, ReturnedData, find_returned
from mnemolog.domain.aggregates.access import ClientTarget, KeyTarget, RevokeClient, RevokeKey, RevokeToken, TokenTarget
from mnemolog.domain.aggregates.maintenance import Hide, HideTarget
from mnemolog.domain.aggregates.message import message_of
from mnemolog.domain.aggregates.person import ClosePerson, PersonNote, Things
from mnemolog.domain.codec import Envelope
from mnemolog.domain.erasure.ranges import Erase, EraseRange, EraseTarget, ThingTarget
from mnemolog.domain.idempotency import WORKERS
from mnemolog.domain.ports.audit import OnProgress
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import proposal_id
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import kind_of, own_id, tenant_of
from mnemolog.runtime.deployment import AuditLog
from mnemolog.runtime.operator import CommandRejected, Operator

ACTOR = f"{WORKERS}restore"
_BATCH = 500
_PATIENCE = 300.0


async def apply(
    here: AuditLog,
    held: Operator,
    erasures: Erasures,
    on_progress: OnProgress,
    *,
    force: bool = False,
) -> int:
    """Erase everything on a list from a log; return how many things had come back.

    1. Search the log for facts that are on the list. If the log had erased things before that are not on the list, the
       list is of another log: raise CommandRejected, unless forced.
    2. Send a command for each thing to erase, hide or revoke it.
    3. Search again until nothing is left. Large things are erased in steps.

    Raises Unavailable if something cannot be erased.
    """
    found = await find_returned(here.log, here.partitions, erasures, on_progress)
    if found.unknown and not force:
        message = (
            f"the list of erasures does not know {found.unknown:,} that this log holds: it is of another log. Take the"
            " list of the log that this one was copied from (--force applies it nevertheless)"
        )
        raise CommandRejected(message)
    things, left = found.things, found.things
    deadline = time.monotonic() + _PATIENCE
    while left:
        await _propose(held, sorted(left), on_progress)
        before, left = left, _find_unerased(await find_returned(here.log, here.partitions, erasures, on_progress))
        if left != before:
            deadline = time.monotonic() + _PATIENCE
        elif time.monotonic() > deadline:
            first = min(left)
            message = (
                f"{len(left)} things of the list stay, such as {first.subject} of {first.stream}; is a sequencer"
                " running? Apply the list again before anything reads from this log"
            )
            raise Unavailable(message)
    return len(things)


def _find_unerased(found: ReturnedData) -> set[ErasureRecord]:
    """Return what must still be erased. What had to be hidden or revoked is done."""
    return {thing for thing in found.things if thing.how == "erased"}


async def _propose(held: Operator, things: Sequence[ErasureRecord], on_progress: OnProgress) -> None:
    for first in range(0, len(things), _BATCH):
        some = things[first : first + _BATCH]
        await held.propose([envelope for thing in some for envelope in _make_proposals(thing)])
        on_progress("forgetting again", first + len(some), len(things))


def _make_proposals(thing: ErasureRecord) -> Iterator[Envelope]:
    tenant = tenant_of(thing.stream)
    for nth, command in enumerate(_make_commands(thing)):
        name = proposal_id("restore", thing.how, thing.stream, thing.subject, str(nth))
        slot = slot_of_command(tenant, name, command)
        if slot is not None:
            yield Envelope(name, tenant, ACTOR, slot, secrets.token_bytes(32), command)


def _make_commands(thing: ErasureRecord) -> Iterator[Command]:
    identifier = own_id(thing.stream)
    entry = None if thing.subject == identifier else thing.subject
    match thing.how, kind_of(thing.stream):
        case "revoked", _:
            sort, _, credential = thing.subject.partition("/")
            if sort == "client":
                yield RevokeClient(target=ClientTarget(client=credential))
            elif sort == "key":
                yield RevokeKey(target=KeyTarget(key=credential))
            else:
                yield RevokeToken(target=TokenTarget(token=credential))
        case _, "memory":
            yield Erase(target=ThingTarget(kind="memory", id=identifier, alone=True))
        case _, "group":
            yield Erase(target=ThingTarget(kind="message", id=message_of(thing.subject), alone=True))
        case "hidden", ("session" | "space") as kind:
            yield Hide(target=HideTarget(kind=kind, id=identifier, entry=entry))
        case _, "session" if entry is not None:
            yield Hide(target=HideTarget(kind="session", id=identifier, entry=entry))
            yield EraseRange(target=EraseTarget(kind="session", id=identifier, entry=entry))
        case _, ("session" | "space") as kind:
            yield Erase(target=ThingTarget(kind=kind, id=identifier))
        case _, "person":
            yield ClosePerson(target=PersonNote(id=identifier), parts=(Things(),))
        case _:  # an owner's erasure that had begun before the backup
            yield EraseRange(target=EraseTarget(kind="owner", id=identifier))
