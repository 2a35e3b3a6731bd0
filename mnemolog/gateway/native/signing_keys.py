"""`POST /keys/{key}/grant`: give the holder of a signing key its next grant (ADR 0016).

1. The request needs no credential: it is signed with the key, over tenant, key id and current time.
2. A revoked key gets no grant. Unknown keys, other tenants' keys and wrong signatures get the same answer.
3. A copied request is harmless: only the holder of the key can use the grant.
"""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict
from starlette.responses import Response

from mnemolog.domain.integrity.signatures import AHEAD, instant, is_signed_by, renewal_message
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import SECOND
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.operations import Operation
from mnemolog.gateway.parsing import Shape, schema_of, take
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure

_MAX_BODY = 64 << 10  # the caller is not authenticated yet
_NOT_HERE = "this server grants no keys: its settings name no authority (MNEMOLOG_AUTHORITY_KEY)"
_NOT_SIGNED = "the key is not known, has been revoked, or has not signed this request"
_NOT_NOW = f"`time` must be now, within {AHEAD // SECOND} seconds, like 2026-11-25T09:30:00Z; look at the clock"


class RenewalRequest(BaseModel):
    """The tenant, the time, and the key's signature over both and the key id, as hex."""

    model_config = ConfigDict(frozen=True, strict=True)
    tenant: str
    time: str
    signature: str


RENEWAL = Shape(RenewalRequest, {"tenant": "tenant", "time": "time", "signature": "signature"})


async def renew(call: Call) -> Response:
    """Return the next grant of a key to its holder."""
    if call.gateway.grants is None:
        raise Problem(Reason.NOT_FOUND, _NOT_HERE)
    asked = take(RENEWAL, await parsing.parse_body(call, _MAX_BODY))
    at = instant(asked.time)
    if at is None or abs(at - call.ports.clock()) > AHEAD:
        raise Problem(Failure.UNAUTHENTICATED, _NOT_NOW)
    identifier: str = call.request.path_params["key"]
    row = await call.ports.queries.key(asked.tenant, identifier)
    message = renewal_message(asked.tenant, identifier, asked.time)
    if row is None or not is_signed_by(row["public_key"], message, asked.signature):
        raise Problem(Failure.UNAUTHENTICATED, _NOT_SIGNED)
    grant, ends = call.gateway.grants(row["tenant"], row["actor"], row["id"], row["public_key"])
    return answer({"grant": grant, "ends": ends}, headers={"cache-control": "no-store"})


GRANTING = (
    Operation(
        method="POST",
        path="/keys/{key}/grant",
        operation_id="granting_renew",
        handle=renew,
        tag="Commands",
        summary="Get the next grant of a key that signs commands; the request is signed by that key",
        entrance="open",
        effect="none",
        body=schema_of(RENEWAL),
        example={"tenant": "acme", "time": "2026-11-25T09:30:00Z", "signature": "5f0c…"},
        answer="Grant",
        errors=(400, 401, 404, 503),
    ),
)
