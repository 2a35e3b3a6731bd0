"""The view of memories: one row each, listed by tenant, agent, invoker, owner and key in order of creation.

The index family `changed` orders an owner's memories by the offset of the fact that last set their text. Its highest
score tells a search how far the search index must have come.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted, MemoryErased, MemoryUpdated
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import from_text
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank, Rescore
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import waiting


def view(fact: Fact) -> Sequence[Op]:
    """Return what a fact of a memory's stream changes."""
    identifier, tenant = own_id(fact.stream), fact.tenant
    key = keys.memory(tenant, identifier)
    match fact.payload:
        case MemoryAdded(agent=agent, invoker=invoker, content=content, metadata=metadata) as added:
            row = {
                "id": identifier,
                "agent": agent,
                "invoker": invoker,
                "content": content,
                "metadata": stored(metadata),
                "created": fact.time,
                "updated": fact.time,
                "text_version": fact.version,
                "ordinal": fact.ordinal,
                "source": fact.source.packed,
                **({} if added.key is None else {"key": added.key}),
                **elsewhere("known", added.created),
            }
            named = [] if added.key is None else [keys.by_name("memories", tenant, "key", added.key, agent, invoker)]
            return [
                Put(key, row),
                *places(key, "memories", tenant, agent, invoker, fact.time),
                *(Rank(key, "key", index, fact.time) for index in named),
                Rank(key, "changed", keys.index("changed", tenant, agent, invoker), fact.offset),
            ]
        case MemoryUpdated(content=content, metadata=metadata) as change:
            fields: dict[str, object] = {"updated": fact.time}
            if "metadata" in change.model_fields_set:
                fields["metadata"] = stored(metadata)
            if "content" in change.model_fields_set:
                fields |= {"content": content, "text_version": fact.version}
            else:
                fields["touched"] = fact.version
            return [Put(key, fields), Rescore(key, "changed", fact.offset)]
        case MemoryDeleted():
            return [Drop(key), *waiting(fact, "memory")]
        case MemoryErased(ended=True):
            return [Drop(key), Drop(keys.hidden(tenant, "memory", identifier))]
        case MemoryErased():
            return [Drop(key)]
        case _:
            return []


def places(key: str, what: str, tenant: str, agent: str, invoker: str, time: int) -> list[Op]:
    """Return the changes that list a row by tenant, agent, invoker and owner, in order of creation."""
    return [
        Rank(key, "tenant", keys.index(what, tenant), time),
        Rank(key, "agent", keys.index(what, tenant, "agent", agent), time),
        Rank(key, "invoker", keys.by_invoker(what, tenant, invoker), time),
        Rank(key, "owner", keys.by_owner(what, tenant, agent, invoker), time),
    ]


def elsewhere(field: str, created: str | None) -> dict[str, int]:
    """Return `field` with the original time of creation (µs) of an imported entry; empty for any other entry."""
    return {} if created is None else {field: from_text(created)}


def stored(metadata: Json | None) -> str | None:
    """Return a caller's metadata as the JSON text that `contains` filters match; None if there is none."""
    return None if metadata is None else canonical_json.text(metadata)
