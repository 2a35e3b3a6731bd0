"""A user's export of mnemolog, as an item of an import."""

from __future__ import annotations

from dataclasses import dataclass

from mnemolog.domain.copies.export_format import PersonExport


@dataclass(frozen=True, slots=True)
class ExportedPerson:
    """An export, and the `user` who gets it."""

    user: str
    export: PersonExport
    account: None = None
