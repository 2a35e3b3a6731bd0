"""Track the tokens spent on learning. Each tenant has one row, with the total for the latest day."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.budget import TokensSpent
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.view_ops import Op, Put
from mnemolog.projections.views import keys


def view(fact: Fact) -> Sequence[Op]:
    """Return the view changes for a fact of a budget's stream."""
    if not isinstance(fact.payload, TokensSpent):
        return []
    return [Put(keys.budget(fact.tenant), {"day": fact.payload.day, "total": fact.payload.total})]
