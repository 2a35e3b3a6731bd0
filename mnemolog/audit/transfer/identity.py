"""The identity of a log: the links of the first fact of each slot, as a repository is known by its first commit.

A link covers 32 random bytes, and outlives the erasure of its fact. So the identity needs no record of its own: logs of
every release have one, and it survives a backup, an export and a move to other partitions. A log gains origins as it
uses more slots. Two logs are the same, or copies of the same, if they share one.
"""

from __future__ import annotations

from collections.abc import Iterator

from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.codec import link_of
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.records import FactRecord

ERASED = frozenset(name for name, kind in FACTS.items() if issubclass(kind, Erased))
_HEX_DIGITS = 16


def list_origins(record: FactRecord) -> Iterator[str]:
    """Yield the origin that a fact is, or that it has erased."""
    if record.headers["ordinal"] == "0":
        yield link_of(record).hex()[:_HEX_DIGITS]
    elif record.headers["ce_type"] in ERASED:
        took = canonical_json.reread(record.value or b"")["body"]["took"]
        yield from (gone["link"][:_HEX_DIGITS] for gone in took if gone["ordinal"] == 0)
