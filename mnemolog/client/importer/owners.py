"""Assign each item in an export to a user. If the export has several users, nobody receives another's items.

An export with only one user is imported under the name that the caller gives. We must read the whole export to rule out
a second user, so items are spooled to an anonymous temporary file. Items with only a hint of their owner are also
spooled, until we know which fields contain the selected name.
"""

from __future__ import annotations

import pickle
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import IO

from mnemolog.client.importer.items import Account, Chat, ExportedMemory, Item, OwnerHint, Problem
from mnemolog.client.importer.person import ExportedPerson
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.text.plurals import format_count

_SPOOL_MEMORY_BYTES = 1 << 20
_NAME_CHARACTERS = 100
_EXAMPLE_NAMES = 2
_NOBODY = Account("")
"""A placeholder owner for items that have no user or account in the export."""
_OwnedItem = Chat | ExportedMemory | ExportedPerson


class Owners:
    """Decides which user each imported item belongs to.

    Items are assigned to `user`, who may be named `from_user` in the export. If the export has several users, the
    others' items are left out. If `user` is None, all items keep their original users.
    """

    def __init__(self, user: str | None, from_user: str | None) -> None:
        self._user = user
        self._from_user = from_user
        self._named_accounts: set[Account] = set()
        self._left_out = Counter[Account]()
        self._renamed: Account | None = None
        """The export's only account, if it is imported under the caller's name. This is set after the last item."""
        self._hinted_names: dict[str, dict[str, str]] = {}
        """Example names from each hint field, for use in a notice."""
        self._owner_fields: set[str] = set()
        """The hint fields that contain `from_user`, and are therefore treated as identifying the owner."""

    def assign(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items with their `user` set, omitting those that belong to somebody else."""
        with tempfile.SpooledTemporaryFile(_SPOOL_MEMORY_BYTES) as spool:
            for item in items:
                if not isinstance(item, _OwnedItem):
                    yield item
                elif assigned := self._assign_or_spool(item, spool):
                    yield assigned

            self._renamed = self._find_only_account()
            if self._renamed:
                del self._left_out[self._renamed]
            if self._renamed or self._from_user:
                yield from self._assign_waiting(spool)

    def _assign_or_spool(self, item: _OwnedItem, spool: IO[bytes]) -> _OwnedItem | None:
        owner = Account(item.user) if item.user else item.account or _NOBODY
        if owner != _NOBODY:
            self._named_accounts.add(owner)
        elif hints := self._find_deciding_hints(item):
            self._owner_fields |= {field for field, name in hints if self._is_picked(name)}
            spool.write(_pickle_item(item, owner))
            return None

        user = self._user or item.user
        if user and self._is_wanted(owner):
            self._collect_hints(item)
            return replace(item, user=user)

        # Count the item as skipped for now. If the export turns out to have only one account, `assign` imports it from
        # the spool.
        self._left_out[owner] += 1
        if self._find_only_account():
            spool.write(_pickle_item(item, owner))
        return None

    def _find_deciding_hints(self, item: _OwnedItem) -> frozenset[OwnerHint]:
        """Return an item's owner hints, which only apply if the caller has selected a name."""
        if self._user and self._from_user and not isinstance(item, ExportedPerson):
            return item.owner_hints
        return frozenset()

    def list_problems(self) -> list[str]:
        """Return a message for each user whose items were skipped."""
        if not self._left_out:
            return []
        if not self._user:
            return [f"left out {format_count(self._left_out.total(), 'item')} without a user. Specify one with --user"]

        user = self._user[:_NAME_CHARACTERS]
        problems = []
        for owner, count in self._left_out.items():
            items = format_count(count, "item")
            if owner.id:
                problems.append(
                    f"left out {items} of user {_describe(owner)}. If that is {user!r}, pass the name as --from-user"
                )
            else:
                problems.append(f"left out {items} without a user, because the export has several users")
        return problems

    def list_notices(self) -> list[str]:
        """Return notices about ambiguous or renamed users."""
        spellings = defaultdict(list)
        for name in sorted({owner.id[:_NAME_CHARACTERS] for owner in self._named_accounts}):
            spellings[name.casefold()].append(repr(name))

        notices = [
            f"{field!r} seems to name several users, such as {' and '.join(map(repr, names.values()))}, but all of"
            f" these rows go to {self._user!r}. If it names the owner of a row, select one with --from-user"
            for field, names in self._hinted_names.items()
            if len(names) > 1
        ]
        notices += [
            f"{' and '.join(names)} differ only in case, and count as different users"
            for names in spellings.values()
            if len(names) > 1
        ]
        if self._renamed:
            notices.append(f"the export names only {_describe(self._renamed)}, who is imported as {self._user!r}")
        return notices

    def _assign_waiting(self, spool: IO[bytes]) -> Iterator[Item]:
        end = spool.tell()
        spool.seek(0)
        # If the selected name appears nowhere in the export, any hint field could be the intended one.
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

    def _collect_hints(self, item: _OwnedItem) -> None:
        if isinstance(item, ExportedPerson) or item.user or item.account:
            return
        for field, name in sorted(item.owner_hints):
            if self._user == SHARED and field == "author":  # Shared articles are expected to have many authors.
                continue
            names = self._hinted_names.setdefault(field, {})
            if len(names) < _EXAMPLE_NAMES:
                names.setdefault(name.casefold(), name)

    def _is_wanted(self, owner: Account) -> bool:
        """Return whether to import an owner's items. Ids must match exactly, but email addresses ignore case."""
        requested_name = self._from_user or self._user
        if not requested_name or owner == _NOBODY:
            return True
        return requested_name == owner.id or (
            bool(owner.address) and requested_name.casefold() == owner.address.casefold()
        )

    def _find_only_account(self) -> Account | None:
        if not self._user or self._from_user or len(self._named_accounts) != 1:
            return None
        (owner,) = self._named_accounts
        return owner if owner in self._left_out and not owner.shared else None


def _pickle_item(item: Item, owner: Account) -> bytes:
    try:
        return pickle.dumps(item)
    except RecursionError:
        return pickle.dumps(Problem(f"left out 1 item of user {_describe(owner)}: it is nested too deeply"))


def _describe(owner: Account) -> str:
    return repr((owner.address or owner.id)[:_NAME_CHARACTERS])
