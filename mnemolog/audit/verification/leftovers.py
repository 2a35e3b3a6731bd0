"""Find data that a finished erasure of an owner or a space has left in the log.

A sequencer erases the records that its state lists, so a state that has missed facts finishes too early. Deciding the
commands again does not always show that, because an erasure removes the facts that such decisions depend on.

A finished erasure no longer names its owner, so it can only be checked while the log still has its command or its
opening fact.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress

from mnemolog.domain.aggregates.memory import hash_owner
from mnemolog.domain.aggregates.space import SpaceErased, hash_space
from mnemolog.domain.aggregates.state import StateReader
from mnemolog.domain.codec import decode_command
from mnemolog.domain.erasure import ranges
from mnemolog.domain.erasure.owner import EraseOwner, OwnerClosed, OwnerErased
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.streams import own_id

_COUNTED = 1_000
"""The maximum number of leftovers to count per erasure."""
_TIMELESS = slice(14, None)
"""The part of an id that follows its timestamp, and depends only on the command."""
_ERASING_TYPES = frozenset({EraseOwner.TYPE, ranges.Erase.TYPE, ranges.EraseRange.TYPE})


class LeftoverCheck:
    """Tracks the erasures in a partition's commands and facts, which must be passed in log order."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._begun: dict[str, tuple[bytes, float]] = {}
        """Maps each erasure's id to a hash of its owner and an upper bound on the erased ordinals."""
        self._whole_space_command = ""  # the id of the last command that may erase a space with its sessions
        self._finished: dict[bytes, tuple[float, str]] = {}
        """For each owner or space hash, the ordinal below which nothing may remain, and the closing fact's stream."""

    def record_command(self, record: CommandRecord) -> None:
        """Record a command if it erases an owner or a whole space. Call this before `record_fact` for its facts."""
        if record.value is None or record.headers.get("ce_type") not in _ERASING_TYPES:
            return
        with suppress(Malformed, OverflowError):  # Commands come from untrusted publishers, and may be invalid.
            envelope = decode_command(record)
            match envelope.command:
                case EraseOwner(target=owner, parts=bounds):
                    hashed = hash_owner(self._state, envelope.tenant, owner.agent, owner.invoker)
                    identifier = make_id(0, envelope.slot, envelope.secret, 0)
                    self._begun.setdefault(identifier[_TIMELESS], (hashed, bounds[0].below if bounds else math.inf))
                # Ignore the `space` ranges in older logs, which deliberately keep the sessions.
                case ranges.Erase() | ranges.EraseRange(target=ranges.EraseTarget(kind="contents")):
                    self._whole_space_command = envelope.id
                case _:
                    pass

    def record_fact(self, fact: Fact) -> None:
        """Record a fact if it begins or finishes such an erasure."""
        match fact.payload:
            case OwnerErased(agent=agent, invoker=invoker) as erasure:
                hashed = hash_owner(self._state, fact.tenant, agent, invoker)
                self._begun[own_id(fact.stream)[_TIMELESS]] = hashed, erasure.bound(fact.ordinal)

            # `hiding` is the `OwnerErased` fact that hid the data, which the closing fact erases.
            case OwnerClosed(took=[hiding, *_]) if begun := self._begun.pop(own_id(fact.stream)[_TIMELESS], None):
                self._record_finished(begun[0], min(begun[1], hiding.ordinal), fact)
            case SpaceErased(ended=True) if fact.command == self._whole_space_command:
                self._record_finished(hash_space(self._state, own_id(fact.stream)), fact.ordinal, fact)
            case _:
                pass

    def _record_finished(self, hashed: bytes, below: float, closing: Fact) -> None:
        """Record a finished erasure. If an owner has several, keep the one with the highest bound."""
        self._finished[hashed] = max(self._finished.get(hashed, (0, "")), (below, closing.stream))

    def describe_leftovers(self) -> Iterator[str]:
        """Describe each finished erasure that left data behind, unless a later erasure covers that data."""
        for hashed, (below, stream) in self._finished.items():
            rows = [row for row in ranges.inventory(self._state, Rules(), hashed, _COUNTED) if row.ordinal < below]
            if rows and not ranges.is_erased(self._state, hashed, rows[-1].ordinal):
                count = f"{len(rows)} or more" if len(rows) == _COUNTED else len(rows)
                first = rows[0].stream
                yield (
                    f"the erasure of {stream} is finished, but has left {count} of its records behind, "
                    f"starting in {first}"
                )
