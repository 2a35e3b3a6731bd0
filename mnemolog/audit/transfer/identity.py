"""The identity of a log: the first fact of each slot, as a repository is known by its first commit.

Such an origin is the id of the thing that the fact creates, or else the fact's link. Both are random, and outlive the
erasure of the fact. So the identity needs no record of its own: logs of every release have one, and it survives a
backup, an export and a move to other partitions. An id also survives a repair that makes the fact anew. A log gains
origins as it uses more slots. Two logs are the same, or copies of the same, if they share one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.codec import link_of
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.streams import kind_of

ERASED = frozenset(name for name, kind in FACTS.items() if issubclass(kind, Erased))
_HEX_DIGITS = 16


def list_origins(record: FactRecord) -> Iterator[str]:
    """Yield the origin that a fact is, or that it has erased."""
    stream = record.headers["stream"]
    if record.headers["ordinal"] == "0":
        yield _name_origin(stream, record.headers["ce_subject"], link_of(record).hex())
    elif record.headers["ce_type"] in ERASED:
        took = canonical_json.reread(record.value or b"")["body"]["took"]
        yield from (
            _name_origin(stream, erased_fact["subject"], erased_fact["link"])
            for erased_fact in took
            if erased_fact["ordinal"] == 0
        )


def has_lasting_id(stream: str, subject: str) -> bool:
    """Tell whether a thing can be known by its id, which a repair keeps while it gives some facts new links.

    An event cannot: a restored session uses its number again.
    """
    return kind_of(stream) in {"memory", "group", "session", "space"} and not subject.startswith("event/")


def _name_origin(stream: str, subject: str, link: str) -> str:
    digest = hashlib.sha256(subject.encode()).hexdigest() if has_lasting_id(stream, subject) else link
    return digest[:_HEX_DIGITS]
