"""A model of which published replies must be withdrawn, based only on earlier commands and facts."""

from collections import defaultdict

from mnemolog.domain.aggregates.maintenance import ExpireRecord
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted, MemoryRestored, MemoryRetired, MemoryUpdated
from mnemolog.domain.aggregates.message import AddMessages, MessageAdded, MessageReinstated, MessageWithdrawn
from mnemolog.domain.codec import decode_command
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.erasure.ranges import Erased
from tests.support.simulation import invariants

OWN_UNDO = "an undo that nothing else has"
_EDIT_END = "-000000000000"


def get_id(subject):
    return subject.removeprefix("message/")


class Model:
    def __init__(self):
        self.owners = {}
        """The owner of each unerased memory and message."""
        self.expired = set()
        self.undos = {}
        """The undo that has taken back each message or memory. All replies were given version 1."""
        self.undone_memories = set()
        self.used_undos = set()

    def expect_undos(self, facts):
        """Return the undo that must withdraw each late reply among a command's new messages, by subject."""
        expected, source_undo = {}, None
        for fact in facts:
            added = fact.payload
            if not isinstance(added, MessageAdded) or added.role == "USER":
                continue

            undo = self.undos.get(added.question)
            own_ids = [
                one.id
                for one in added.given or ()
                if self.owners.get(one.id) == (fact.tenant, added.agent, added.invoker)
            ]
            source_undos = filter(None, map(self.undos.get, own_ids))
            source_undo = source_undo or next((one for one in source_undos if not one.endswith(_EDIT_END)), None)
            missing = {source.id for source in added.given or ()} - self.owners.keys()
            if OWN_UNDO in expected.values() or missing - self.expired or added.question in missing:
                expected[fact.subject] = OWN_UNDO
            elif undo and not (added.role == "TOOL" and undo.endswith(_EDIT_END)):
                expected[fact.subject] = undo
            elif source_undo:
                expected[fact.subject] = source_undo
        return expected

    def note(self, fact):
        identifier = get_id(fact.subject)
        match fact.payload:
            case MemoryAdded(agent=agent, invoker=user) | MessageAdded(agent=agent, invoker=user):
                self.owners[identifier] = (fact.tenant, agent, user)
            case MessageWithdrawn(undo=undo):
                self.undos[identifier] = undo
                self.used_undos.add(undo)
            case MemoryUpdated(undo=str() as undo) | MemoryRetired(undo=str() as undo):
                self.undos[identifier] = undo
                self.used_undos.add(undo)
                if getattr(fact.payload, "why", None) == "undone":
                    self.undone_memories.add(identifier)
                elif isinstance(fact.payload, MemoryRetired):
                    self.undone_memories.discard(identifier)
            case MemoryRetired():
                self.undone_memories.discard(identifier)
            case MemoryRestored() if identifier in self.undone_memories:
                self.undone_memories.remove(identifier)
                del self.undos[identifier]
            case MessageReinstated():
                del self.undos[identifier]
            case MemoryDeleted():
                self.owners.pop(identifier, None)
            case Erased(took=took):
                for gone in took:
                    self.owners.pop(get_id(gone.subject), None)

    def erase_owner(self, *erased_owner):
        self.owners = {identifier: owner for identifier, owner in self.owners.items() if owner != erased_owner}


async def check_withdrawals(world):
    """Check that exactly the late replies are withdrawn as they are added, and return their undo ids.

    Each must be withdrawn under the right undo, and its outcome must report the withdrawal.
    """
    late_undos = []
    for partition, history in enumerate(world.histories):
        facts_by_offset = defaultdict(list)
        for fact in invariants.facts_of(history.records):
            facts_by_offset[fact.source.offset].append(fact)
        results = {record.offset: result for record, result in world.outcomes(partition)}

        model = Model()
        for record in history.commands:
            if not (facts := facts_by_offset[record.offset]):
                continue

            envelope = decode_command(record)
            if isinstance(envelope.command, AddMessages):
                undos = {
                    fact.subject: fact.payload.undo if fact.payload.undo in model.used_undos else OWN_UNDO
                    for fact in facts
                    if isinstance(fact.payload, MessageWithdrawn)
                }
                assert undos == model.expect_undos(facts)
                assert results[record.offset].withdrawn == tuple(undos)
                late_undos += undos.values()
            elif isinstance(envelope.command, EraseOwner):
                model.erase_owner(envelope.tenant, envelope.command.target.agent, envelope.command.target.invoker)
            elif isinstance(envelope.command, ExpireRecord):
                model.expired |= {envelope.command.target.id, *envelope.command.target.others}

            for fact in facts:
                model.note(fact)
    return late_undos
