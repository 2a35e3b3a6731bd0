"""Who calls a use case, and what they may do.

A person's data can be reached with this person's credentials and by programs. For all others it does not exist.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from mnemolog.domain.aggregates.access import Right
from mnemolog.domain.aggregates.message import OwnLearner
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.schema import NAME_LIMIT
from mnemolog.service.errors import Failure, ServiceError, invalid_argument, not_found_error

OPERATOR = "operator/cli"
"""The actor of the command line, which works on the deployment itself and so on all tenants."""
_RIGHT_MEANS: Mapping[Right, str] = {
    "person": "one person's own memories",
    "program": "the memories of all people",
    "auditor": "audits",
    "admin": "the retention policy",
    "eraser": "erasing the whole tenant",
}


@dataclass(frozen=True, slots=True)
class Principal:
    """The caller. `actor` identifies a client, a token or an issuer's user; facts keep it, so it has no names.

    A credential with a `user` sees and changes only this person's data. `opens_as` is the user to whom a memory space
    belongs that a program opens for itself.
    """

    tenant: str
    actor: str
    user: str | None = None
    rights: frozenset[Right] = frozenset()
    opens_as: str = ""
    inspecting: bool = False
    """Somebody uses the console, perhaps with an agent's credential: their searches are not the agent's."""
    narrowed: bool = False
    """The call has asked to be kept to `user`, whatever else its credential may do."""

    @property
    def speaker(self) -> str:
        """The user to whom a memory space belongs that this principal opens."""
        return self.user or self.opens_as or self.actor

    def sees(self, user: str) -> bool:
        """Return whether this principal can see the data of a person."""
        return user == self.user if self.user is not None else "program" in self.rights

    def narrow(self, user: str) -> Principal:
        """Return this principal with no more reach than a token of `user` has. Raises ServiceError for another's.

        A program keeps its right, which now covers only this person, so that it can still erase them.
        """
        self.resolve_user(user)
        return replace(self, user=user, rights=self.rights & {"person", "program"}, narrowed=True)

    def require_right(self, *rights: Right) -> None:
        """Raise ServiceError unless this principal has one of `rights`, or none is given."""
        if rights and self.rights.isdisjoint(rights):
            needed = " or ".join(f"`{right}` ({_RIGHT_MEANS[right]})" for right in rights)
            detail = f"this credential lacks the right {needed}; use one that was made with it"
            if self.narrowed:
                detail = f"this needs the right {needed}, which this call for one person does not have"
            raise ServiceError(Failure.FORBIDDEN, detail)

    def require_operator(self) -> None:
        """Raise ServiceError unless this is the operator. No credential is: each belongs to one tenant."""
        if self.actor != OPERATOR:
            raise ServiceError(Failure.FORBIDDEN, "only the operator may do this, with the command `mnemolog`")

    def require_access(self, user: str, noun: str) -> None:
        """Raise the error of a missing `noun` unless this principal can see the data of a person."""
        if not self.sees(user):
            raise not_found_error(noun)

    def resolve_user(self, user: str | None) -> str | None:
        """Return the person whom a request is about; None means everybody.

        A person's credential means that person. Naming somebody else is refused, whether they exist or not.
        """
        if user is None:
            return self.user
        if self.user is not None and user != self.user:
            detail = "this credential is one user's, and works for nobody else; name that user, or use a program's"
            if self.narrowed:
                detail = "this call is for one person, and names another; leave the user out"
            raise ServiceError(Failure.FORBIDDEN, detail)
        return user

    def require_user(self, user: str | None, *path: str | int) -> str:
        """Like `resolve_user`, for a request about exactly one person. `path` leads to the object with the field."""
        person = self.resolve_user(user)
        if person is None:
            detail = "say whose it is; only a credential that belongs to one user may leave it out"
            raise invalid_argument(detail, *path, "user", kind="missing")
        return person


@dataclass(slots=True)
class Context:
    """One call of a use case."""

    principal: Principal
    idempotency_key: str | None = None
    traceparent: str = ""
    request_bytes: int | None = None
    """The size of the request, if known. Commands made from a small one need not be measured."""
    usage: str | None = None
    """What to record of this call's reads, if its program has its own setting: counts, queries or off."""
    own_learner: OwnLearner | None = None
    """The language model of the calling program, if it has its own. No other reads its messages unasked."""
    on_progress: OnProgress = ignore_progress
    """Told how far a long call has come, from any thread."""
    command_id: str | None = None
    """Set by the bus: the first command of this call, also if that is refused."""
    positions: dict[int, Position] = field(default_factory=dict)
    """Set by the bus: for each slot, the position from which reads show this call's writes."""
    replaced: bool = False
    """Set by a use case that may add or replace something."""

    @property
    def tenant(self) -> str:
        """The caller's tenant."""
        return self.principal.tenant

    def narrow(self, user: object) -> None:
        """Keep this call to one person. Raises ServiceError if `user` is no name, or beyond the credential."""
        if not isinstance(user, str) or not user.strip() or len(user) > NAME_LIMIT:
            detail = f"a call for one person needs a name that is not blank and has at most {NAME_LIMIT} characters"
            raise invalid_argument(detail)
        self.principal = self.principal.narrow(user)
        # Each person has keys of their own, as with tokens. A blank key stays blank, so that it is refused.
        if self.idempotency_key and self.idempotency_key.strip():
            self.idempotency_key = f"{len(user)}\n{user}\n{self.idempotency_key}"
