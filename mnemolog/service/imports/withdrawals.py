"""Decide which stored messages a newer export withdraws or reinstates.

1. Each undo at the source changes a message only once, so reimporting an earlier export reverses nothing.
2. Withdrawals and reinstatements made at the destination are kept.
3. Regenerating an answer erases the earlier one at the source. Imports never erase, so they withdraw it instead.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.importing import Withdrawal
from mnemolog.domain.aggregates.undo import name_reversal
from mnemolog.domain.copies.export_format import ExportedMessage
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.values.times import from_text
from mnemolog.service.imports.ids import OwnerIds, is_imported_undo
from mnemolog.service.ports import Ports
from mnemolog.service.turns.pairs import read_answers

_ARRIVAL_MICROSECONDS = 2
"""The maximum time between an imported message's facts. There are up to three, a microsecond apart."""


class WithdrawalFinder:
    """Compares the messages of one part of an export with the stored ones."""

    def __init__(self, ports: Ports, tenant: str) -> None:
        self._ports = ports
        self._tenant = tenant
        self._changed_ids: dict[str, set[str]] = {}

    async def find_change(self, exported: ExportedMessage, stored: MessageRow, ids: OwnerIds) -> Withdrawal | None:
        """Return the change that withdraws or reinstates a stored message, if one is needed."""
        if exported.withdrawn == bool(stored.get("withdrawn")):
            return None

        source_undo = exported.undo or exported.group  # without an undo id, derive one from the conversation
        last_undo = stored.get("undo") or ""
        if exported.withdrawn:
            # Do not withdraw it again if this undo was reversed here, or was imported by a release up to 0.6.0.
            legacy_undo = ids.translate_undo_unmarked(source_undo)
            is_allowed = last_undo not in {name_reversal(self._tenant, name) for name in (source_undo, legacy_undo)}
            is_allowed = is_allowed and stored["id"] not in await self._list_changed(legacy_undo)
        else:
            # Only an imported withdrawal may be reversed (rule 2).
            is_allowed = exported.undo is not None and await self._is_imported(last_undo, stored)

        undo = ids.translate_undo(source_undo)
        if not is_allowed or stored["id"] in await self._list_changed(undo):
            return None
        return Withdrawal(change="withdrawn" if exported.withdrawn else "reinstated", undo=undo)

    async def find_replaced(self, answer: ExportedMessage, question: MessageRow) -> list[MessageRow]:
        """Return the previously imported answers to a question that are older than `answer`, which replaced them."""
        rows = await read_answers(self._ports, self._tenant, question)
        said_at = from_text(answer.created)
        # `said` is an imported message's original time, as opposed to when it was stored.
        imported = (row for row in rows if "said" in row and not row.get("delayed"))
        return [row for row in imported if row["said"] < said_at and not row.get("withdrawn")]

    async def _is_imported(self, undo: str, stored: MessageRow) -> bool:
        """Return whether an undo was imported.

        Releases up to 0.6.0 did not mark this, so we check when it was stored.
        """
        if is_imported_undo(undo):
            return True
        undone_at = await self._ports.provenance.find_undo_time(self._tenant, undo, stored)
        return "said" in stored and undone_at <= stored["created"] + _ARRIVAL_MICROSECONDS

    async def _list_changed(self, undo: str) -> set[str]:
        """Return the ids of the messages that a local undo has changed. Cached, since many messages share an undo."""
        if undo not in self._changed_ids:
            _, messages = await self._ports.provenance.find_undone(self._tenant, undo)
            self._changed_ids[undo] = {row["id"] for row in messages}
        return self._changed_ids[undo]
