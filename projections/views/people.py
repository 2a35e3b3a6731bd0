"""The view of legal holds and unfinished erasures of people. A hold has one row in each slot that it covers."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.person import PersonErased, PersonErasing, PersonHeld
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import list_finished


def view(fact: Fact) -> Sequence[Op]:
    """Return the view changes for a fact about a person."""
    identifier = own_id(fact.stream)
    key = keys.person(fact.tenant, identifier)

    match fact.payload:
        case PersonHeld() | PersonErasing() as payload:
            kind = "hold" if isinstance(payload, PersonHeld) else payload.what
            fields = {"id": identifier, "tenant": fact.tenant, "what": kind, "slot": fact.slot, "created": fact.time}
            fields["actor"] = fact.actor
            index = keys.index("persons", fact.tenant, payload.user)
            return [
                Put(key, payload.model_dump() | fields),
                Rank(key, "user", index, fact.time),
                Rank(key, "tenant", keys.index("persons", fact.tenant), fact.time),
                Rank(key, "all", keys.PERSONS, fact.time),
            ]

        case PersonErased(ends="erasure") as erasure:
            return [Drop(key), *list_finished(fact, "person", erasure.count_records())]
        case PersonErased():
            return [Drop(key)]
        case _:
            return []
