"""Assign each item of an export to a person. Nobody gets an item that the export attributes to somebody else.

An export that names only one person is imported under the caller's name for that person. Whether it names a second
person is known only at its end, so until then its items are spooled to an anonymous temporary file. Items that only
hint at their owner are spooled too, until it is known which fields contain the name that the caller picked.
"""

from __future__ import annotations

import pickle
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import IO

from mnemolog.client.importer.items import Account, Chat, ExportedMemory, Item, Problem
from mnemolog.client.importer.person import ExportedPerson
from mnemolog.domain.sharing import SHARED

_SPOOL_MEMORY_BYTES = 1 << 20
_NAME_CHARACTERS = 100
_EXAMPLE_NAMES = 2
_NOBODY = Account("")


class Owners:
    """Gives items to `user`, whom the export may call `from_user`; without `user`, to the people that they name."""

    def __init__(self, user: str | None, from_user: str | None) -> None:
        self._user = user
        self._from_user = from_user
        self._named_accounts: set[Account] = set()
        self._left_out = Counter[Account]()
        self._renamed: Account | None = None
        self._hinted_names: dict[str, dict[str, str]] = {}
        self._owner_fields: set[str] = set()

    def assign(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items with their `user` set, omitting those that belong to somebody else."""
        with tempfile.SpooledTemporaryFile(_SPOOL_MEMORY_BYTES) as spool:
            for item in items:
                if not isinstance(item, Chat | ExportedMemory | ExportedPerson):
                    yield item
                    continue

                owner = Account(item.user) if item.user else item.account or _NOBODY
                if owner != _NOBODY:
                    self._named_accounts.add(owner)
                elif self._user and self._from_user and not isinstance(item, ExportedPerson) and item.owner_hints:
                    self._owner_fields |= {field for field, name in item.owner_hints if self._is_picked(name)}
                    spool.write(_pickle_item(item, owner))
                    continue

                if (person := self._user or item.user) and self._is_wanted(owner):
                    self._collect_hints(item)
                    yield replace(item, user=person)
                    continue

                self._left_out[owner] += 1
                if self._find_only_person():
                    spool.write(_pickle_item(item, owner))

            self._renamed = self._find_only_person()
            if self._renamed:
                del self._left_out[self._renamed]
            if self._renamed or self._from_user:
                yield from self._assign_waiting(spool)

    def list_problems(self) -> list[str]:
        """Return a sentence for each person whose items were left out."""
        if not self._user:
            count = self._left_out.total()
            return [f"left out {count:,} without a user: say whose they are, with --user"] if count else []
        return [
            f"left out {count:,} of user {_describe(owner)}: if that is {self._user[:_NAME_CHARACTERS]!r},"
            " say so with --from-user"
            if owner.id
            else f"left out {count:,} without a user: the export has several people, and does not say whose these are"
            for owner, count in self._left_out.items()
        ]

    def list_notices(self) -> list[str]:
        """Return notices about ambiguous or renamed people."""
        spellings = defaultdict(list)
        for name in sorted({owner.id[:_NAME_CHARACTERS] for owner in self._named_accounts}):
            spellings[name.casefold()].append(repr(name))

        notices = [
            f"{field!r} seems to name several people, such as {' and '.join(map(repr, names.values()))}, but all of"
            f" these rows go to {self._user!r}: if it says whose a row is, pick one of them with --from-user"
            for field, names in self._hinted_names.items()
            if len(names) > 1
        ]
        notices += [
            f"{' and '.join(names)} differ only in case, and count as different people"
            for names in spellings.values()
            if len(names) > 1
        ]
        if self._renamed:
            notices.append(f"the export names only {_describe(self._renamed)}, who is imported as {self._user!r}")
        return notices

    def _assign_waiting(self, spool: IO[bytes]) -> Iterator[Item]:
        """Yield the spooled items, except those whose hints name somebody else."""
        end = spool.tell()
        spool.seek(0)
        # If nothing in the export has the picked name, any field that hints at a person may be the one that was meant.
        is_name_known = bool(self._owner_fields) or any(map(self._is_wanted, self._named_accounts))

        while spool.tell() < end:
            item = pickle.load(spool)  # noqa: S301 -- written by `assign`
            if isinstance(item, Problem):
                yield item
                continue

            hints = sorted(item.owner_hints) if self._from_user else []
            names = [name for field, name in hints if field in self._owner_fields or not is_name_known]
            if other_names := [name for name in names if not self._is_picked(name)]:
                self._left_out[Account(other_names[0])] += 1
            else:
                yield replace(item, user=self._user)

    def _is_picked(self, name: str) -> bool:
        return name.casefold() == (self._from_user or "")[:_NAME_CHARACTERS].casefold()

    def _collect_hints(self, item: Chat | ExportedMemory | ExportedPerson) -> None:
        """For an item without an owner, record up to two example names per hint field."""
        if isinstance(item, ExportedPerson) or item.user or item.account:
            return
        for field, name in sorted(item.owner_hints):
            if self._user == SHARED and field == "author":  # Shared articles are expected to have many.
                continue
            names = self._hinted_names.setdefault(field, {})
            if len(names) < _EXAMPLE_NAMES:
                names.setdefault(name.casefold(), name)

    def _is_wanted(self, owner: Account) -> bool:
        requested_name = self._from_user or self._user
        if not requested_name or owner == _NOBODY:
            return True
        return requested_name == owner.id or (
            bool(owner.address) and requested_name.casefold() == owner.address.casefold()
        )

    def _find_only_person(self) -> Account | None:
        """Return the person whose items were left out, if the export names nobody else so far."""
        if not self._user or self._from_user or len(self._named_accounts) != 1:
            return None
        (owner,) = self._named_accounts
        return owner if owner in self._left_out and not owner.shared else None


def _pickle_item(item: Item, owner: Account) -> bytes:
    try:
        return pickle.dumps(item)
    except RecursionError:
        return pickle.dumps(Problem(f"left out 1 of user {_describe(owner)}: it is nested too deep"))


def _describe(owner: Account) -> str:
    return repr((owner.address or owner.id)[:_NAME_CHARACTERS])
