"""The ids of imported entities.

1. A new id keeps the last bits of the exported id as its *fingerprint*. This lets an import recognize an entity that it
   stored before, even if the entity has since changed or passed through a third deployment.
2. An exported reference resolves only to the user's own entities. If its target is gone, it becomes an unused id. So
   a forged export can neither expose another user's message nor link to that user's memories.
"""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Iterable

from mnemolog.domain.aggregates.readings import IMPORTED
from mnemolog.domain.aggregates.undo import is_abandonment, mark_abandonment
from mnemolog.domain.values.ids import length_prefixed, parse_id, proposal_id, slot_of

# An id's bits, from the top: milliseconds (48), version (4), slot (12), variant (2), counter (8), fingerprint (54).
_FINGERPRINT_BITS = 54
_COUNTER_BITS = 8
_TIME_BYTES = 6
_VERSION_PLACE, _IMPORTED_VERSION = 14, "8"
"""Imported undos have version 8 UUIDs, and all other undos have version 5."""


def get_fingerprint(identifier: str) -> int:
    """Return the bits of an id that an import preserves. A string that is not a mnemolog id is hashed."""
    is_own = parse_id(identifier) == identifier
    digits = identifier.replace("-", "") if is_own else hashlib.sha256(identifier.encode()).hexdigest()
    return int(digits, 16) % (1 << _FINGERPRINT_BITS)


def is_imported_undo(undo_id: str) -> bool:
    """Return whether an undo was imported. Releases up to 0.6.0 did not record that."""
    return undo_id.startswith(_IMPORTED_VERSION, _VERSION_PLACE)


def _format_id(milliseconds: int, slot: int, counter: int, fingerprint: int) -> str:
    """Assemble an id from its fields, in the layout of `ids.make_id`."""
    bits = milliseconds << 80 | 8 << 76 | slot << 64 | 0b10 << 62 | counter << _FINGERPRINT_BITS | fingerprint
    return str(uuid.UUID(int=bits))


class IdMaker:
    """Generates ascending ids, because lists sort rows with equal timestamps by id."""

    def __init__(self, now: int) -> None:
        """`now` is in µs."""
        self._next = now // 1_000 << _COUNTER_BITS

    def make_id(self, slot: int, exported: str) -> str:
        """Return a new id for an exported one."""
        milliseconds, counter = divmod(self._next, 1 << _COUNTER_BITS)
        self._next += 1
        return _format_id(milliseconds, slot, counter, get_fingerprint(exported))


class OwnerIds:
    """Translates the ids of one agent's data about the user."""

    def __init__(self, tenant: str, agent: str, user: str, person_ids: dict[int, str]) -> None:
        """`person_ids` maps fingerprints to ids, and is shared by all of the user's agents."""
        self._person_ids = person_ids
        self.slot = slot_of(tenant, agent, user)
        self._person = tenant, user

        # Placeholder ids use a hash of the owner as their timestamp, so that every import generates the same ones.
        owner_hash = hashlib.sha256(length_prefixed((tenant, agent, user))).digest()
        self._unused_milliseconds = int.from_bytes(owner_hash[:_TIME_BYTES], "big")

        # Local ids and names, keyed by fingerprint. Pieces are keyed by `_identify_piece`.
        self._ids: dict[int, str] = {}
        self._pieces: dict[tuple[int, str], str] = {}
        self._lineages: dict[int, str] = {}

    def add_id(self, identifier: str) -> str:
        """Register the local id of a memory or message, and return it."""
        fingerprint = get_fingerprint(identifier)
        self._ids[fingerprint] = identifier
        self._person_ids.setdefault(fingerprint, identifier)
        return identifier

    def add_pieces(self, pieces: Iterable[str]) -> None:
        """Register the names of stored pieces."""
        self._pieces |= {_identify_piece(piece): piece for piece in pieces}

    def add_lineage(self, lineage: str) -> None:
        """Register the name of a stored lineage."""
        self._lineages[get_fingerprint(lineage)] = lineage

    def find_id(self, exported: str) -> str | None:
        """Return the local id for an exported id, or None if there is none yet."""
        return self._ids.get(get_fingerprint(exported))

    def translate_id(self, exported: str) -> str:
        """Return the local id for an exported id, or an unused id if there is none."""
        return self.find_id(exported) or _format_id(self._unused_milliseconds, self.slot, 0, get_fingerprint(exported))

    def translate_piece(self, exported: str) -> str:
        """Return the local name of a piece, which is derived from the id of its first message."""
        fingerprint, number = _identify_piece(exported)
        name = f"{self.translate_id(exported.partition('.')[0])}{IMPORTED}{number}"
        return self._pieces.setdefault((fingerprint, number), name)

    def translate_lineage(self, exported: str) -> str:
        """Return the local name of a lineage, which is the id of its first member."""
        return self._lineages.setdefault(get_fingerprint(exported), self.translate_id(exported))

    def translate_undo(self, exported: str) -> str:
        """Return an undo id that is specific to this user, so that a reversal changes nobody else's data."""
        undo_id = self.translate_undo_unmarked(exported)
        return undo_id[:_VERSION_PLACE] + _IMPORTED_VERSION + undo_id[_VERSION_PLACE + 1 :]

    def translate_undo_unmarked(self, exported: str) -> str:
        """Return the id that releases up to 0.6.0 gave to an imported undo."""
        undo_id = proposal_id("imported undo", *self._person, exported)
        return mark_abandonment(undo_id) if is_abandonment(exported) else undo_id


def _identify_piece(piece: str) -> tuple[int, str]:
    """Return the parts of a piece's name that survive an import: its first message's fingerprint and suffix digits."""
    first_message_id, _, suffix = piece.partition(".")
    return get_fingerprint(first_message_id), "".join(digit for digit in suffix if digit in "0123456789")[:20]
