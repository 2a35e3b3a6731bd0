"""The ids of imported things.

1. A new id keeps the last bits of the exported one, its fingerprint. By that, an import knows what it has stored
   before, also if the person has changed it since, or has moved on to a third place and back.
2. An exported reference leads only to the person's own things. If its target is gone, it becomes an id that nothing
   has. So a forged export can neither show another person's message nor join their memories.
"""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Iterable

from mnemolog.domain.aggregates.readings import IMPORTED
from mnemolog.domain.aggregates.undo import is_abandonment, mark_abandonment
from mnemolog.domain.values.ids import length_prefixed, parse_id, proposal_id, slot_of

_FINGERPRINT_BITS = 54
_COUNTER_BITS = 8
_TIME_BYTES = 6


def get_fingerprint(identifier: str) -> int:
    """Return the bits of an id that an import keeps. A text that is no id of mnemolog is hashed."""
    is_own = parse_id(identifier) == identifier
    digits = identifier.replace("-", "") if is_own else hashlib.sha256(identifier.encode()).hexdigest()
    return int(digits, 16) % (1 << _FINGERPRINT_BITS)


def _format_id(milliseconds: int, slot: int, counter: int, fingerprint: int) -> str:
    """The layout is that of `ids.make_id`."""
    bits = milliseconds << 80 | 8 << 76 | slot << 64 | 0b10 << 62 | counter << _FINGERPRINT_BITS | fingerprint
    return str(uuid.UUID(int=bits))


class IdMaker:
    """Makes ascending ids, as lists order by id what was stored at the same time."""

    def __init__(self, now: int) -> None:
        """`now` is in µs."""
        self._next = now // 1_000 << _COUNTER_BITS

    def make_id(self, slot: int, exported: str) -> str:
        """Return a new id for an exported one."""
        milliseconds, counter = divmod(self._next, 1 << _COUNTER_BITS)
        self._next += 1
        return _format_id(milliseconds, slot, counter, get_fingerprint(exported))


class OwnerIds:
    """Translates the ids of one agent's data about the person."""

    def __init__(self, tenant: str, agent: str, user: str) -> None:
        self.slot = slot_of(tenant, agent, user)
        self._person = tenant, user
        owner_hash = hashlib.sha256(length_prefixed((tenant, agent, user))).digest()
        self._unused_milliseconds = int.from_bytes(owner_hash[:_TIME_BYTES], "big")
        self._ids: dict[int, str] = {}
        self._pieces: dict[tuple[int, str], str] = {}
        self._lineages: dict[int, str] = {}

    def add_id(self, identifier: str) -> str:
        """Note the id of a memory or message, and return it."""
        self._ids[get_fingerprint(identifier)] = identifier
        return identifier

    def add_pieces(self, pieces: Iterable[str]) -> None:
        """Note the names of stored pieces."""
        self._pieces |= {_identify_piece(piece): piece for piece in pieces}

    def add_lineage(self, lineage: str) -> None:
        """Note the name of a stored lineage."""
        self._lineages[get_fingerprint(lineage)] = lineage

    def find_id(self, exported: str) -> str | None:
        """Return the id here, or None if there is none yet."""
        return self._ids.get(get_fingerprint(exported))

    def translate_id(self, exported: str) -> str:
        """Return the id here, or one that nothing has."""
        return self.find_id(exported) or _format_id(self._unused_milliseconds, self.slot, 0, get_fingerprint(exported))

    def translate_piece(self, exported: str) -> str:
        """Return the name of a piece, which follows from that of its first message."""
        fingerprint, number = _identify_piece(exported)
        name = f"{self.translate_id(exported.partition('.')[0])}{IMPORTED}{number}"
        return self._pieces.setdefault((fingerprint, number), name)

    def translate_lineage(self, exported: str) -> str:
        """Return the name of a lineage, which is the id of its first member."""
        return self._lineages.setdefault(get_fingerprint(exported), self.translate_id(exported))

    def translate_undo(self, exported: str) -> str:
        """Return an undo's id for this person alone, so that reversing it changes nobody else's data."""
        undo_id = proposal_id("imported undo", *self._person, exported)
        return mark_abandonment(undo_id) if is_abandonment(exported) else undo_id


def _identify_piece(piece: str) -> tuple[int, str]:
    first_message_id, _, suffix = piece.partition(".")
    return get_fingerprint(first_message_id), "".join(digit for digit in suffix if digit in "0123456789")[:20]
