"""`/people`: list the users, show, export or erase all data about one, and hold it.

A person's credential can only see this person. It cannot erase the person, because that also changes others' spaces.
"""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import PlainTextResponse, Response

from mnemolog.domain.person_copy import changeable, completed, page
from mnemolog.domain.ports.people import KnownPerson, People
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.operations import Operation
from mnemolog.gateway.parsing import Shape, schema_of, take
from mnemolog.gateway.responses import Problem, answer, nothing
from mnemolog.service.errors import Failure, missing

_PERSON, _HOLD = "person", "hold"


class NewHold(BaseModel):
    """The reason for a hold, such as a case number. Auditors can read it."""

    model_config = ConfigDict(frozen=True, strict=True)
    reason: Annotated[str, Field(max_length=1_000)] | None = None


HOLD = Shape(NewHold, {"reason": "reason"})


async def show_person(call: Call) -> Response:
    """Return an overview of the data about a user."""
    return answer(_plain(await _known(call)))


async def copy_person(call: Call) -> Response:
    """Return a copy of all data about a person, for that person: as JSON, or as text if the client prefers it."""
    person = await _known(call)
    copy = await _people(call).copy(call.principal.tenant, person.user)
    copy = completed(copy, await call.ports.audits.earlier(call.principal.tenant, changeable(copy)))
    if call.request.headers.get("accept", "").startswith("text/plain"):
        return PlainTextResponse(page(copy))
    return answer(copy)


async def hold_person(call: Call) -> Response:
    """Protect all data about a person from deletion. Who may not see the data is told about the hold only."""
    asked = take(HOLD, await parsing.parse_body(call))
    people, principal = _people(call), call.principal
    user: str = call.request.path_params["user"]
    if principal.user not in {None, user} or not (await people.person(principal.tenant, user)).known:
        raise missing(_PERSON)
    await people.hold(principal.tenant, principal.actor, user, asked.reason)
    held = _plain(await people.person(principal.tenant, user))
    return answer(held if principal.sees(user) else {"user": user, "hold": held["hold"]})


async def release_person(call: Call) -> Response:
    """End the hold on a person."""
    user: str = call.request.path_params["user"]
    if call.principal.user not in {None, user} or not await _people(call).release(
        call.principal.tenant, call.principal.actor, user
    ):
        raise missing(_HOLD)
    return nothing()


async def _known(call: Call) -> KnownPerson:
    """Return the person in the path. Raises Problem if there is no data, or the caller may not see it."""
    user: str = call.request.path_params["user"]
    call.principal.require_access(user, _PERSON)
    found = await _people(call).person(call.principal.tenant, user)
    if not found.known:
        raise missing(_PERSON)
    call.record_usage("read", 1, invoker=user)
    return found


def _people(call: Call) -> People:
    if call.ports.people is None:
        raise Problem(Failure.AWAY, "this server cannot tell its people")
    return call.ports.people


def _plain(person: KnownPerson) -> dict[str, Any]:
    def told(rows: Any) -> list[dict[str, Any]]:
        return [{n: to_text(v) if n == "created" else v for n, v in row._asdict().items()} for row in rows]

    hold = None if person.hold is None else told([person.hold])[0]
    return {
        "user": person.user,
        "hold": hold,
        "agents": told(person.agents),
        "spaces": told(person.spaces),
        "sessions": [one | {"said": len(one["said"])} for one in told(person.sessions)],
        "credentials": told(person.credentials),
    }


PEOPLE = (
    Operation(
        method="GET",
        path="/people/{user}",
        operation_id="people_show",
        handle=show_person,
        tag="People",
        summary="All that is known of a user: agents, memory spaces, sessions, credentials",
        entrance="either",
        effect="read",
        answer="Person",
        errors=(404,),
    ),
    Operation(
        method="GET",
        path="/people/{user}/export",
        operation_id="people_export",
        handle=copy_person,
        tag="People",
        summary="All that is kept of a user, to hand to him; as a page where `Accept: text/plain` is sent",
        entrance="either",
        effect="read",
        answer="PersonCopy",
        errors=(404,),
    ),
    Operation(
        method="PUT",
        path="/people/{user}/hold",
        operation_id="people_hold",
        handle=hold_person,
        tag="People",
        summary="Keep all of a user from being deleted, by anybody and by retention, until it is released",
        entrance="either",
        effect="write",
        rights=("admin",),
        body=schema_of(HOLD),
        example={"reason": "case 2026-17"},
        answer="Held",
        errors=(400, 403, 404),
    ),
    Operation(
        method="DELETE",
        path="/people/{user}/hold",
        operation_id="people_release",
        handle=release_person,
        tag="People",
        summary="Release a user's hold",
        entrance="either",
        effect="write",
        rights=("admin",),
        status=204,
        errors=(403, 404),
    ),
)
