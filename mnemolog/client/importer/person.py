"""An import item that wraps a user's mnemolog export."""

from __future__ import annotations

from dataclasses import dataclass

from mnemolog.domain.copies.export_format import PersonExport


@dataclass(frozen=True, slots=True)
class ExportedPerson:
    """An export, and the `user` to import it for."""

    user: str
    export: PersonExport
    account: None = None
