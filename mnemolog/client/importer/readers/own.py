"""mnemolog's own output: a person's export, and the memories that `mnemolog list --json` prints."""

from __future__ import annotations

from collections.abc import Iterator

from pydantic import ValidationError

from mnemolog.client.importer.fields import Fields, Source
from mnemolog.client.importer.items import Item
from mnemolog.client.importer.person import ExportedPerson, PersonExport
from mnemolog.domain.values.errors import Malformed

_EXPORT_FIELDS = frozenset({"user", "memories", "messages", "spaces", "sessions", "credentials"})
_ENTRY_FIELDS = frozenset({"id", "text", "user", "agent", "key", "metadata", "created", "updated", "version"})


def accepts(record: Fields) -> bool:
    """Tell whether a record is an export or a listed memory."""
    return record.keys() >= _EXPORT_FIELDS or record.keys() >= _ENTRY_FIELDS


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the person's data. Raises Malformed."""
    del source
    if "text" in record:
        memory = {name: value for name, value in record.items() if value} | {"content": record["text"]}
        record = {"user": record["user"], "memories": [memory]}
    try:
        export = PersonExport.model_validate(record)
    except ValidationError as error:
        first = error.errors()[0]
        message = f"{'.'.join(map(str, first['loc']))}: {first['msg']}"
        raise Malformed(message) from None
    yield ExportedPerson(export.user, export)
