"""Find the fields that may name a record's owner, such as `owner` or `email`.

Such a field could also name a book's author or a contact, so it only determines ownership if the caller selects a user
by one of its values. Otherwise, `Owners` warns if the field names several people.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import chain, islice

from mnemolog.client.importer.fields import TEXT_FIELDS, Fields, as_dict, find_name, find_role
from mnemolog.client.importer.items import Chat, ExportedMemory, Item, OwnerHint

_PERSON_FIELD = re.compile(
    r"(?:^|_)(?:e?mail|owner|author|creator|writer|sender|speaker|user|person|member|customer|client|account|login|by)"
    r"(?:_?(?:id|uuid|name|address))?$"
)
_WORD_GAP = re.compile(r"[\s.-]+|(?<=[a-z])(?=[A-Z])")
_ADDRESS = re.compile(r"[^\s@]{1,64}@[^\s@.]{1,63}\.[^\s@]{2,190}")
_PROSE_FIELDS = frozenset({"memory", "title", *TEXT_FIELDS})
_NAME_CHARACTERS = 100
_MOST_HINTS = 20


def find_owner_hints(record: Fields) -> frozenset[OwnerHint]:
    """Find the record and metadata fields that may identify a person, by their name or an email address."""
    if find_role(record) not in {None, "user"}:  # Only user messages can identify the owner.
        return frozenset()
    hints = chain(_list_hints(record, ""), _list_hints(as_dict(record.get("metadata")), "metadata."))
    return frozenset(islice(hints, _MOST_HINTS))


def add_owner_hints(items: Iterable[Item], hints: frozenset[OwnerHint]) -> Iterator[Item]:
    """Yield the items, with the hints added to each conversation and memory."""
    for item in items:
        if hints and isinstance(item, Chat | ExportedMemory):
            yield replace(item, owner_hints=item.owner_hints | hints)
        else:
            yield item


def _list_hints(fields: Fields, prefix: str) -> Iterator[OwnerHint]:
    for field, value in fields.items():
        name = (find_name(fields, field) or find_name(as_dict(value), "email", "id", "name")).strip()
        if not name or field in _PROSE_FIELDS:
            continue
        short_field = field[:_NAME_CHARACTERS]
        if _ADDRESS.fullmatch(name) or (_is_person_field(short_field) and not find_role({"role": name})):
            yield OwnerHint(prefix + short_field, name[:_NAME_CHARACTERS])


@lru_cache(maxsize=256)
def _is_person_field(field: str) -> bool:
    return bool(_PERSON_FIELD.search(_WORD_GAP.sub("_", field.strip()).lower()))
