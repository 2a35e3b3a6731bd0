"""The errors of the clients. `mnemolog.client` has an overview."""

from __future__ import annotations

from mnemolog.domain.values.errors import MnemologError, Unavailable


class Invalid(MnemologError, ValueError):
    """The arguments are invalid; nothing has been stored."""


class TooLarge(Invalid):
    """The request or its response exceeds a size limit."""


class NotAllowed(MnemologError):
    """The credential is missing, unknown, or lacks a right."""


class NotFound(MnemologError, LookupError):
    """Nothing with this id or name exists, or the credential may not see it."""


class UnknownRoute(Unavailable):
    """The server lacks the route of a call: it is older than this client, or its address is wrong."""


class Conflict(MnemologError):
    """The change is in conflict with the present state, and was not made.

    `existing` is the id of the cause, if known.
    """

    def __init__(self, message: str, existing: str | None = None) -> None:
        """`message` says what is wrong."""
        super().__init__(message)
        self.existing = existing
