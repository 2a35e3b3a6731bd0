"""`/api/v2/memory/`: memory spaces. Each belongs to one user of a tenant."""

from __future__ import annotations

from starlette.responses import Response

from mnemolog.domain.aggregates import space
from mnemolog.domain.ports.queries import SpaceRow
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot import formats
from mnemolog.gateway.datarobot.common import conflict, parse_paging, render_page, space_id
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
    """Create a memory space. The body is optional. Raises a conflict if its deduplication key is taken."""
    new_space = take(NEW_SPACE, await parsing.parse_body(call))
    try:
        row = await call.services.spaces.create(call.context, new_space)
    except ServiceError as problem:
        raise conflict(problem, "MemorySpace", new_space.deduplication_key, "/memory/") from None
    return answer(space_of(call, row), 201)


async def list_spaces(call: Call) -> Response:
    """List the memory spaces visible to the caller, sorted by creation time.

    With a deduplication key, list only the caller's own.
    """
    parameters = parsing.query(call.request)
    page = parse_paging(parameters)
    key = parsing.get_last_value(parameters, "deduplicationKey")
    rows, total = await call.services.spaces.page(call.context, key, page.offset, page.limit)
    return render_page([space_of(call, row) for row in rows], page, total)


async def read(call: Call) -> Response:
    """Show a memory space."""
    return answer(space_of(call, await call.services.spaces.get(call.context, space_id(call))))


async def update(call: Call) -> Response:
    """Update a memory space. A null value clears a field, and a body without known fields has no effect."""
    identifier = space_id(call)
    document = await parsing.parse_body(call)
    if not SPACE_CHANGE.fields(document):
        return await read(call)
    row = await call.services.spaces.update(call.context, identifier, take(SPACE_CHANGE, document))
    return answer(space_of(call, row))


async def delete(call: Call) -> Response:
    """Soft-delete a memory space, including its sessions and their events."""
    await call.services.spaces.delete(call.context, space_id(call))
    return answer_no_content()


def space_of(call: Call, row: SpaceRow) -> formats.MemorySpace:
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
