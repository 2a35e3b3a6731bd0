"""`/audit/overview`, `/audit/erasures`, `/audit/principals`: the server's state, erasures and credentials.

Only states of the process are shown, no amounts: those would reveal other tenants' activity.
"""

from __future__ import annotations

from collections.abc import Mapping

from starlette.responses import Response

from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.oversight import Oversight
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.health import integrity
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure, not_found_error

LIMIT, MOST = 100, 1_000
_ERASURE = "erasure"
_WELL, _WATCH, _BROKEN = "well", "watch", "broken"


async def show_overview(call: Call) -> Response:
    """Return the server's state, the amount of the tenant's data, and what the next sweep will delete."""
    tenant, queries = call.principal.tenant, call.ports.queries
    reasons = await call.ports.ready()
    behind = call.ports.search.explain_lag()
    checks = [
        _check("log", reasons.get("log"), "writes and reads are answered"),
        _check("search", reasons.get("search"), "searches are answered", behind),
        *(_check(name, why, "") for name, why in reasons.items() if name not in {"log", "search"}),
    ]
    said = await integrity(call)
    if said:
        checks.append(_describe_integrity(said))
    counts: Json = {}
    if "log" not in reasons:
        counts = {
            "memories": await queries.count_memories(tenant, Filter()),
            "messages": await queries.count_messages(tenant, Filter()),
            "spaces": await queries.count_spaces(tenant),
        }
    worst = max((one["status"] for one in checks), key=(_WELL, _WATCH, _BROKEN).index)
    call.record_usage("count", sum(counts.values()))
    return answer(
        {
            "status": worst,
            "checks": checks,
            "counts": counts,
            "nextSweep": await call.services.retention.describe_next_sweep(call.context),
        }
    )


async def show_erasures(call: Call) -> Response:
    """List the data that waits for erasure, and the erasures of people."""
    asked = parsing.query(call.request)
    limit = parsing.parse_int(asked, "limit", least=1, most=MOST) or LIMIT
    before = parsing.get_last_value(asked, "before")
    oversight, tenant = _require_oversight(call), call.principal.tenant
    try:
        page = await oversight.erasures(tenant, before, limit)
    except InvalidQuestion as error:
        raise Problem(Reason.INVALID, str(error)) from None
    waiting = await oversight.count_hidden(tenant) if before is None else []
    call.record_usage("audit", len(page.items))
    return answer({"waiting": waiting, "items": page.items, "next": page.before})


async def show_erasure(call: Call) -> Response:
    """Return the progress of an erasure."""
    return _show_erasure(
        call, await _require_oversight(call).erasure(call.principal.tenant, call.request.path_params["id"])
    )


async def show_receipt(call: Call) -> Response:
    """Return the signed proof of an erasure."""
    return _show_erasure(
        call, await _require_oversight(call).receipt(call.principal.tenant, call.request.path_params["id"])
    )


def _show_erasure(call: Call, found: Json | None) -> Response:
    if found is None:
        raise not_found_error(_ERASURE)
    call.record_usage("audit", 1)
    return answer(found)


async def show_principals(call: Call) -> Response:
    """List the credentials, with the actor names that they have in histories."""
    found = await _require_oversight(call).principals(call.principal.tenant)
    call.record_usage("audit", len(found))
    return answer({"items": found})


def _require_oversight(call: Call) -> Oversight:
    if call.gateway.oversight is None:
        raise Problem(Failure.AWAY, "this server cannot tell this")
    return call.gateway.oversight


def _check(name: str, wrong: str | None, well: str, late: str = "") -> Json:
    status = _BROKEN if wrong else _WATCH if late else _WELL
    return {"name": name, "status": status, "text": wrong or late or well}


def _describe_integrity(said: Mapping[str, object]) -> Json:
    """Return the check of log and views: when they were last whole, and what to do if they are not."""
    differs = f"{said['differs']} {said['advice']}" if "differs" in said else None
    well = "log and views are whole" if said["whole"] else "log and views are being looked through for the first time"
    return _check("integrity", differs, well) | {"whole": said["whole"]}


OVERVIEW = (
    Operation(
        method="GET",
        path="/audit/overview",
        operation_id="audit_show_overview",
        rights=("auditor",),
        handle=show_overview,
        tag="Audit",
        summary="Whether all is well, how much the tenant has, and what the next nightly sweep would take",
        entrance="either",
        effect="none",
        answer="Overview",
        errors=(403,),
    ),
    Operation(
        method="GET",
        path="/audit/erasures",
        operation_id="audit_list_erasures",
        rights=("auditor",),
        handle=show_erasures,
        tag="Audit",
        summary="What is hidden and waits for its erasure, and the erasures of people, newest first, without names",
        entrance="either",
        effect="none",
        answer="Erasures",
        parameters=(
            Parameter("before", "the `next` of the previous page", {"type": "string"}),
            Parameter(
                "limit", "how many at most; a page may have fewer and still a `next`", int_schema(1, MOST, LIMIT)
            ),
        ),
        errors=(400, 403),
    ),
    Operation(
        method="GET",
        path="/audit/erasures/{id}",
        operation_id="audit_show_erasure",
        rights=("auditor",),
        handle=show_erasure,
        tag="Audit",
        summary="How far an erasure is: hiding, taking what is left, overwriting files, gone",
        entrance="either",
        effect="none",
        answer="ErasureProgress",
        errors=(403, 404),
    ),
    Operation(
        method="GET",
        path="/audit/erasures/{id}/receipt",
        operation_id="audit_show_receipt",
        rights=("auditor",),
        handle=show_receipt,
        tag="Audit",
        summary="The signed proof that a person, a memory or another thing was erased; `left` counts what is there",
        entrance="either",
        effect="none",
        answer="ErasureReceipt",
        errors=(403, 404),
    ),
    Operation(
        method="GET",
        path="/audit/principals",
        operation_id="audit_list_principals",
        rights=("auditor",),
        handle=show_principals,
        tag="Audit",
        summary="Who is who: the valid clients and tokens, by the names that histories call them",
        entrance="either",
        effect="none",
        answer="Principals",
        errors=(403,),
    ),
)
