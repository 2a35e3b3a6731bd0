"""`/api/v2/memory/`: memory spaces. Each belongs to one user of a tenant."""

from __future__ import annotations

from typing import Any

from starlette.responses import Response

from mnemolog.domain.aggregates import space
from mnemolog.domain.aggregates.session_commands import InSpace
from mnemolog.domain.ports.queries import SpaceRow
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot.common import (
    SPACE,
    conflict,
    parse_paging,
    readable_space,
    render_page,
    space_id,
    user_of,
)
from mnemolog.gateway.parsing import Shape, take
from mnemolog.gateway.responses import answer, answer_no_content
from mnemolog.service.errors import ServiceError

_TEXTS = {
    "description": "description",
    "llmModelName": "llm_model_name",
    "llmBaseUrl": "llm_base_url",
    "customInstructions": "custom_instructions",
}
NEW_SPACE = Shape(space.NewSpace, {**_TEXTS, "deduplicationKey": "deduplication_key"})
SPACE_CHANGE = Shape(space.SpaceChange, _TEXTS)


async def create(call: Call) -> Response:
    """Open a memory space. The body is optional."""
    new = take(NEW_SPACE, await parsing.parse_body(call))
    command = space.CreateSpace(target=space.ByUser(user=call.principal.speaker), parts=(new,))
    try:
        accepted = await call.send(command, SPACE)
    except ServiceError as problem:
        raise conflict(problem, "MemorySpace", new.deduplication_key, "/memory/") from None
    return answer(space_of(call, await readable_space(call, accepted.facts[0].subject)), 201)


async def list_spaces(call: Call) -> Response:
    """List the memory spaces that the caller may see, by creation time.

    With a deduplication key, list only the caller's own.
    """
    parameters = parsing.query(call.request)
    page, key = parse_paging(parameters), parsing.get_last_value(parameters, "deduplicationKey")
    user = call.principal.user if key is None else call.principal.speaker
    rows, total = await call.ports.queries.spaces(call.principal.tenant, user, key, page.offset, page.limit)
    call.record_usage("list", len(rows))
    return render_page([space_of(call, row) for row in rows], page, total)


async def read(call: Call) -> Response:
    """Show a memory space."""
    row = await readable_space(call, space_id(call))
    call.record_usage("read", 1, stream=f"space/{row['id']}")
    return answer(space_of(call, row))


async def update(call: Call) -> Response:
    """Change a memory space: null clears a field. A body without known fields changes nothing."""
    identifier = space_id(call)
    document = await parsing.parse_body(call)
    if SPACE_CHANGE.fields(document):
        change = take(SPACE_CHANGE, document)
        target = InSpace(space=identifier, user=await user_of(call, identifier))
        await call.send(space.UpdateSpace(target=target, parts=(change,)), SPACE)
    else:
        return await read(call)
    return answer(space_of(call, await readable_space(call, identifier)))


async def delete(call: Call) -> Response:
    """Hide a memory space with its sessions and their events."""
    identifier = space_id(call)
    target = InSpace(space=identifier, user=await user_of(call, identifier))
    await call.send(space.DeleteSpace(target=target), SPACE)
    return answer_no_content()


def space_of(call: Call, row: SpaceRow) -> dict[str, Any]:
    """Return a space in the form that the SDKs expect."""
    return {
        "memorySpaceId": row["id"],
        "userId": row["user"],
        "tenantId": call.principal.tenant,
        "description": row["description"],
        "llmModelName": row["llm_model_name"],
        "llmBaseUrl": row["llm_base_url"],
        "customInstructions": row["custom_instructions"],
        "createdAt": to_text(row["created"]),
        "deduplicationKey": row["deduplication_key"],
    }
