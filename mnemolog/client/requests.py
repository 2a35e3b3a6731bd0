"""The requests of both clients and how responses are read, without any input or output.

1. Each write has its own `Idempotency-Key`, so a request without an answer can be repeated without effect.
2. If the server is unavailable or too slow, the request is repeated until `patience` ends. A refusal is final.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from http import HTTPStatus
from typing import Any, Generic, NamedTuple, TypeVar
from urllib.parse import quote, urlencode

from mnemolog.client import models
from mnemolog.client.errors import Conflict, Invalid, NotAllowed, NotFound
from mnemolog.client.models import ConversationSummary, Entry, Forgotten, Hits, Json, Message, Page, Person, Version
from mnemolog.domain.values.errors import MnemologError, Unavailable

T = TypeVar("T")
Whose = Mapping[str, str | None]
"""A user and an agent; a person's token needs no user."""
_FINE = 300
_AGAIN = frozenset({429, 502, 503, 504})
_REFUSALS: Mapping[int, type[MnemologError]] = {401: NotAllowed, 403: NotAllowed, 404: NotFound, 409: Conflict}
_SERVER = 500
_FIRST_PAUSE, _LONGEST_PAUSE = 0.05, 2.0
MOST_AT_ONCE, PAGE = 200, 1_000
"""How many messages one request may add, and how many one may return."""
LONGEST_QUERY = 5_000
"""How many characters a search may have. Frameworks search for whole messages, of which the beginning must do."""
_BATCH, _BATCH_BYTES = 100, 1 << 20
"""How many memories one request adds, and how long it may be unless a single memory is longer."""
_NEW = ("text", "user", "agent", "key", "metadata", "expected", "created")


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    """A response. `retry_after` is in seconds, if the server sends it."""

    status: int
    body: bytes
    retry_after: float | None = None
    server: str = "the server"


class AddedMany(NamedTuple):
    """The memories that were added, and the first refusal."""

    entries: list[Entry]
    refused: MnemologError | None


@dataclass(frozen=True, slots=True)
class ClientRequest(Generic[T]):
    """A request, with the function that reads its response."""

    method: str
    path: str
    read: Callable[[Any], T]
    body: Json | None = None
    query: Mapping[str, Any] = field(default_factory=dict)
    key: str = field(default_factory=lambda: str(uuid.uuid4()))

    @property
    def target(self) -> str:
        """The path with its query, percent-encoded."""
        given = {name: value for name, value in self.query.items() if value is not None}
        return f"{self.path}?{urlencode(given)}" if given else self.path

    @property
    def content(self) -> bytes:
        """The body. Raises Invalid if JSON does not support a value."""
        return b"" if self.body is None else _json(self.body)

    @property
    def headers(self) -> dict[str, str]:
        """The headers of the request."""
        told = {"content-type": "application/json"} if self.body is not None else {}
        return told if self.method == "GET" else {**told, "idempotency-key": self.key}

    def result(self, answer: HttpAnswer) -> T:
        """Return the result in a response. Raises the error for a refusal."""
        if answer.status < _FINE:
            try:
                return self.read(json.loads(answer.body) if answer.body else None)
            except (ValueError, KeyError, TypeError) as error:
                message = f"this is no answer of a mnemolog server ({error!r}); check its address"
                raise Unavailable(message) from error
        problem = _problem(answer.body)
        if answer.status == HTTPStatus.NOT_FOUND and not _is_missing_data(problem):
            message = f"{answer.server} answers 404 for the route itself: check its address, proxies and version"
            raise Unavailable(message)
        raise _refusal(answer.status, problem)


def _is_missing_data(problem: Json) -> bool:
    """Return whether a 404 is mnemolog's word on the data. A proxy's, or one for an unknown route, says nothing."""
    match problem:
        case {"reason": "not-found", "status": 404}:
            return True
        case {"error": {"code": "404", "message": str(message)}}:  # the form of /v1
            return message.startswith(("there is no ", "there is nothing with "))
        case _:
            return False


def _refusal(status: int, said: Json) -> MnemologError:
    """Return the error for a problem."""
    detail = str(said.get("detail") or f"the server answers {status}")
    if status == 409:  # noqa: PLR2004 -- Conflict
        return Conflict(detail, said.get("existing"))
    away = status >= _SERVER or status in _AGAIN
    return _REFUSALS.get(status, Unavailable if away else Invalid)(detail)


def pause(answer: HttpAnswer | None, tries: int, left: float) -> float | None:
    """Return the seconds to wait before repeating a request, or None. `answer` is None if no response came."""
    if answer is not None and answer.status not in _AGAIN:
        return None
    seconds = min(_FIRST_PAUSE * 2**tries, _LONGEST_PAUSE)
    if answer is not None and answer.retry_after is not None:
        seconds = max(seconds, answer.retry_after)
    return seconds if seconds < left else None


def _problem(body: bytes) -> Json:
    try:
        said = json.loads(body)
    except ValueError:
        return {}
    return said if isinstance(said, dict) else {}


def _json(said: Json) -> bytes:
    try:
        return json.dumps(said, allow_nan=False, ensure_ascii=False).encode()
    except (TypeError, ValueError) as error:
        message = f"only what JSON can say can be kept: {error}"
        raise Invalid(message) from None


def _given(**fields: Any) -> Json:
    """Return the arguments that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


# ---- memories --------------------------------------------------------------------------------------------------------


def add(text: str, metadata: Mapping[str, Any] | None, **about: Any) -> ClientRequest[Entry]:
    """Add a memory."""
    body = _given(metadata=None if metadata is None else dict(metadata), **about)
    return ClientRequest("POST", "/memories", models.entry, {"text": text, **body})


def add_many(memories: Iterable[Mapping[str, Any]], user: str | None, agent: str) -> Iterator[ClientRequest[AddedMany]]:
    """Add memories with as few requests as their limits allow. Raises Invalid for an unknown field."""
    some: list[Json] = []
    size = 0
    for said in memories:
        for name in said:
            if name not in _NEW:
                message = f"a memory has no {name!r}; there are {', '.join(_NEW)}"
                raise Invalid(message)
        one = _given(**{"text": "", "user": user, "agent": agent, **said})
        length = len(_json(one))
        if some and (len(some) == _BATCH or size + length > _BATCH_BYTES):
            yield _batch(some)
            some, size = [], 0
        some.append(one)
        size += length
    if some:
        yield _batch(some)


def _batch(memories: list[Json]) -> ClientRequest[AddedMany]:
    return ClientRequest("POST", "/memories/batch", _added, {"memories": memories})


def _added(said: Json) -> AddedMany:
    refused = [_refusal(one["status"], one) for one in said["problems"]]
    return AddedMany([models.entry(one) for one in said["items"] if one is not None], refused[0] if refused else None)


def search(
    query: str, where: Mapping[str, Any] | None, *, as_of: str | date | None, **asked: Any
) -> ClientRequest[Hits]:
    """Search memories."""
    if isinstance(as_of, datetime):
        as_of = as_of.astimezone(UTC)  # without a zone it is this machine's time
    when = as_of.isoformat() if isinstance(as_of, date) else as_of
    wanted = _given(where=None if where is None else dict(where), as_of=when, **asked)
    return ClientRequest("POST", "/memories/search", models.hits, {"query": query, **wanted})


def get(identifier: str) -> ClientRequest[Entry]:
    """Return a memory."""
    return ClientRequest("GET", _memory(identifier), models.entry)


def page(where: Mapping[str, Any] | None, **asked: Any) -> ClientRequest[Page[Entry]]:
    """Return a page of memories."""
    wanted = None if where is None else _json(dict(where)).decode()
    return ClientRequest("GET", "/memories", models.page(models.entry), query={**asked, "where": wanted})


def update(
    identifier: str, text: str | None, metadata: Mapping[str, Any] | None, expected: int | None
) -> ClientRequest[Entry]:
    """Change a memory."""
    changes = _given(text=text, metadata=None if metadata is None else dict(metadata), expected=expected)
    return ClientRequest("PATCH", _memory(identifier), models.entry, changes)


def delete(identifier: str) -> ClientRequest[None]:
    """Erase a memory."""
    return ClientRequest("DELETE", _memory(identifier), models.nothing)


def history(identifier: str) -> ClientRequest[list[Version]]:
    """Return the versions of a memory."""
    return ClientRequest("GET", f"{_memory(identifier)}/history", models.versions)


def _memory(identifier: str) -> str:
    if not identifier:
        message = "an id is a text that is not empty"
        raise Invalid(message)
    return f"/memories/{quote(identifier, safe='')}"


# ---- people ----------------------------------------------------------------------------------------------------------


def people(after: str | None) -> ClientRequest[Page[Person]]:
    """Return a page of users."""
    return ClientRequest("GET", "/people", models.page(models.person), query={"limit": PAGE, "after": after})


def forget(user: str) -> ClientRequest[Forgotten]:
    """Erase a user."""
    if not user.strip():
        message = "user: a text that is not blank"
        raise Invalid(message)
    return ClientRequest("DELETE", f"/people/{quote(user, safe='')}", models.forgotten)


# ---- conversations ---------------------------------------------------------------------------------------------------


def conversations(after: str | None, **whose: str | None) -> ClientRequest[Page[ConversationSummary]]:
    """Return a page of conversations."""
    query = {**whose, "limit": PAGE, "after": after}
    return ClientRequest("GET", "/conversations", models.page(models.conversation), query=query)


def say(name: str, whose: Whose, messages: Sequence[Mapping[str, Any]]) -> ClientRequest[Page[Message]]:
    """Add messages to a conversation."""
    body = {**_given(**whose), "messages": [dict(one) for one in messages]}
    return ClientRequest("POST", f"{_conversation(name)}/messages", models.page(models.message), body)


def messages(name: str, whose: Whose, **asked: Any) -> ClientRequest[Page[Message]]:
    """Return messages of a conversation."""
    return ClientRequest(
        "GET", f"{_conversation(name)}/messages", models.page(models.message), query={**whose, **asked}
    )


def messages_after(name: str, whose: Whose, after: str | None) -> ClientRequest[Page[Message]]:
    """Return a page of a conversation's messages."""
    return messages(name, whose, limit=PAGE, after=after)


def end(name: str, whose: Whose) -> ClientRequest[None]:
    """Erase a conversation."""
    return ClientRequest("DELETE", _conversation(name), models.nothing, query=whose)


def _conversation(name: str) -> str:
    if not name.strip():
        message = "a conversation's name is a text that is not blank"
        raise Invalid(message)
    return f"/conversations/{quote(name, safe='')}"
