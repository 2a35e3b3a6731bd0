"""List and erase people. A person's credential sees only this person, and cannot erase: that changes others' spaces."""

from __future__ import annotations

from mnemolog.domain.ports import people
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure, ServiceError, missing, refused
from mnemolog.service.models import RequestModel, ResultModel
from mnemolog.service.paging import Cursor, Limit
from mnemolog.service.use_case import UseCases, use_case

_NOUN = "person"


class PeopleQuery(RequestModel):
    """Which people to list."""

    after: Cursor = None
    limit: Limit = 100


class PersonName(RequestModel):
    """A person."""

    user: str


class PersonSummary(ResultModel):
    """How much is kept of a person."""

    user: str
    memories: int
    messages: int
    spaces: int
    sessions: int


class PeoplePage(ResultModel, title="People"):
    """A page of people, by name."""

    items: list[PersonSummary]
    next: str | None


class PersonErased(ResultModel):
    """An erasure, and how much it has hidden."""

    id: str
    erased: dict[str, int]


class People(UseCases):
    """The use cases of people."""

    @use_case()
    async def page(self, ctx: Context, request: PeopleQuery) -> PeoplePage:
        """List the people about whom there is data, by name."""
        if ctx.principal.user is not None:
            person = await self._people.person(ctx.tenant, ctx.principal.user)
            found = [person.counted()] if person.known else []
        else:
            found = list(await self._people.people(ctx.tenant, request.after or "", request.limit + 1))
            self.ports.record_usage(ctx, "list", min(request.limit, len(found)))
        items = [PersonSummary(**one._asdict()) for one in found[: request.limit]]
        return PeoplePage(items=items, next=items[-1].user if len(found) > len(items) else None)

    @use_case("program")
    async def erase(self, ctx: Context, request: PersonName) -> PersonErased:
        """Hide all data about a person at once, and erase it."""
        ctx.principal.require_access(request.user, _NOUN)
        if not (await self._people.person(ctx.tenant, request.user)).known:
            raise missing(_NOUN)
        self.ports.record_usage(ctx, "read", 1, invoker=request.user)
        erased = await self._people.erase(ctx.tenant, ctx.principal.actor, request.user)
        if isinstance(erased, Rejected):
            raise refused(erased)
        counts = erased._asdict()
        return PersonErased(id=counts.pop("id"), erased=counts)

    @property
    def _people(self) -> people.People:
        if self.ports.people is None:
            raise ServiceError(Failure.AWAY, "this server cannot tell its people")
        return self.ports.people
