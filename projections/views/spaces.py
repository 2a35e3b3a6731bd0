"""The view of memory spaces. Each space has one row, indexed by tenant and user."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.named_session import SPACE_KEY
from mnemolog.domain.aggregates.space import SpaceCreated, SpaceDeleted, SpaceErased, SpaceUpdated
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import list_as_hidden


def view(fact: Fact) -> Sequence[Op]:
    """Return the view changes for a fact of a space's stream.

    The space's sessions are left in place, since reads check the space first.
    """
    identifier = own_id(fact.stream)
    key = keys.space(fact.tenant, identifier)

    match fact.payload:
        case SpaceCreated() as created:
            row = {"id": identifier, "created": fact.time} | created.model_dump()
            return [
                Put(key, row),
                Rank(key, "user", keys.by_invoker("spaces", fact.tenant, created.user), fact.time),
                Rank(key, "tenant", keys.index("spaces", fact.tenant), fact.time),
                *(_rank_named(key, fact, created.user) if created.deduplication_key == SPACE_KEY else ()),
            ]
        case SpaceUpdated() as change:
            return [Put(key, dump_given(change))]
        case SpaceDeleted():
            return [Drop(key), *list_as_hidden(fact, "space")]
        case SpaceErased(ended=True):
            return [Drop(key), Drop(keys.hidden_key(fact.tenant, "space", identifier))]
        case SpaceErased():
            return [Drop(key)]
        case _:
            return []


def _rank_named(key: str, fact: Fact, user: str) -> Sequence[Op]:
    """Index the space that contains a user's named sessions, both by user and by age for retention."""
    return [
        Rank(key, "named", keys.by_invoker(keys.NAMED_SPACES, fact.tenant, user), fact.time),
        Rank(key, "age", keys.index(keys.NAMED_SPACES, fact.tenant), fact.time),
    ]
