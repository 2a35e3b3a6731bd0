"""The view of valid credentials and of console sign-outs.

Credentials are indexed by client id, key id, token hash and tenant.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.access import (
    ClientCreated,
    ClientRevoked,
    KeyCreated,
    KeyRevoked,
    SignedOut,
    TokenCreated,
    TokenRevoked,
)
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.schema import nonempty
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank
from mnemolog.projections.views import keys


def view(fact: Fact) -> Sequence[Op]:
    """Return the view changes for a fact of an access stream."""
    tenant = fact.tenant
    match fact.payload:
        case ClientCreated() as created:
            key = keys.client(tenant, created.client)
            row = created.model_dump(exclude={"client"}) | {"id": created.client}
            return _index_credential(fact, key, row, "client", created.client)

        case TokenCreated() as created:
            key = keys.token(tenant, created.token)
            row = created.model_dump(exclude={"token", "token_sha256", "agent"}) | {
                **nonempty(agent=created.agent),
                "id": created.token,
                "source": fact.source.packed,
            }
            return _index_credential(fact, key, row, "token", created.token_sha256)

        case KeyCreated() as created:
            key = keys.key(tenant, created.key)
            row = created.model_dump(exclude={"key"}) | {"id": created.key}
            return _index_credential(fact, key, row, "key", created.key)

        case ClientRevoked(client=client):
            return [Drop(keys.client(tenant, client))]
        case TokenRevoked(token=token):
            return [Drop(keys.token(tenant, token))]
        case KeyRevoked(key=key_id):
            return [Drop(keys.key(tenant, key_id))]
        case SignedOut(sign_in=sign_in):
            return [Put(keys.sign_out(tenant, sign_in), {"tenant": tenant, "created": fact.time})]

        case _:
            return []


def _index_credential(fact: Fact, key: str, row: dict[str, object], kind: str, lookup_value: str) -> Sequence[Op]:
    return [
        Put(key, row | {"tenant": fact.tenant, "created": fact.time}),
        Rank(key, "credential", keys.index(kind, lookup_value), fact.time),
        Rank(key, "all", keys.index(f"{kind}s"), fact.time),
        Rank(key, "tenant", keys.index(f"{kind}s", fact.tenant), fact.time),
    ]
