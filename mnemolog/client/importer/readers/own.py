"""Read mnemolog's own formats: user exports, and the output of `mnemolog list --json`."""

from __future__ import annotations

from collections.abc import Iterator

from mnemolog.client.importer.fields import Fields, Source
from mnemolog.client.importer.items import Item
from mnemolog.client.importer.person import ExportedPerson
from mnemolog.domain.copies.export_parts import read_export

_EXPORT_FIELDS = frozenset({"user", "memories", "messages", "spaces", "sessions", "credentials"})
_ENTRY_FIELDS = frozenset({"id", "text", "user", "agent", "key", "metadata", "created", "updated", "version"})


def accepts(record: Fields) -> bool:
    """Return whether a record is an export or a listed memory."""
    return record.keys() >= _EXPORT_FIELDS or record.keys() >= _ENTRY_FIELDS


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the user's data. Raises Malformed."""
    del source
    if "text" in record:
        memory = {name: value for name, value in record.items() if value} | {"content": record["text"]}
        # These states need a link to the replacing memory, which `mnemolog list` doesn't include.
        if record.get("retired") in ("replaced", "repeated"):
            memory["retired"] = "removed"
        record = {"user": record["user"], "memories": [memory]}
    export = read_export(record)
    yield ExportedPerson(export.user, export)
