"""Undo and erasure plans for both clients: their requests and what they return, without any input or output.

A plan is plain data. Its `apply` is no field, so JSON encoders do not see it, and pickling leaves the client behind.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, fields, replace
from datetime import datetime
from typing import Any, Protocol, Self, TypeVar

from mnemolog.client.errors import Invalid
from mnemolog.client.models import Json
from mnemolog.client.requests import ClientRequest, make_request

_TIMEOUT_SECONDS = 900.0
"""For a request that plans or makes thousands of changes."""


class _Client(Protocol):
    def send(self, request: ClientRequest[Any]) -> Any: ...


class Applier:
    """The `apply` of a plan. A plan that was pickled needs a client again: `plan.apply(memory)`."""

    def __init__(self, request: ClientRequest[Any] | None = None, client: _Client | None = None) -> None:
        self._request = request
        self._client = client

    def __call__(self, memory: _Client | None = None) -> Any:
        """Apply the plan. Raises Invalid if there is no client."""
        client = memory or self._client
        if client is None or self._request is None:
            message = "this plan has no client: after unpickling, call `plan.apply(memory)`"
            raise Invalid(message)
        return client.send(self._request)

    def __deepcopy__(self, _memo: object) -> Self:
        """A copy of a plan can be applied like the original."""
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        """Leave out the client, with its connections and its token."""
        return type(self), (self._request,)


class AsyncApplier(Applier):
    """The same as a coroutine function, so that a framework's background task awaits it."""

    async def __call__(self, memory: _Client | None = None) -> Any:
        """Apply the plan. Raises Invalid if there is no client."""
        return await super().__call__(memory)


class _Plan:
    """Takes the argument `apply` beside the fields of a data class."""

    __slots__ = ()

    def __init__(self, *values: Any, apply: Callable[..., Any] | None = None, **named: Any) -> None:
        if values and callable(values[-1]):  # It was a field of `UndoPlan` once, and programs may pass it last.
            values, apply = values[:-1], values[-1]
        super().__init__(*values, **named)
        object.__setattr__(self, "apply", apply or Applier())


@dataclass(frozen=True, slots=True)
class _Item:
    id: str
    text: str
    user: str
    agent: str
    conversation: str | None


_ItemType = TypeVar("_ItemType", bound=_Item)

# ---- undo ------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class UndoChange(_Item):
    """One change that an undo makes.

    - `action` is "retire", "restore" or "update" for a memory, and "withdraw" or "reinstate" for a message.
    - `text` is the item's text after the change. If a memory gets an earlier text back, `before` is the text it loses.
    - `retired` says why a memory is not current afterwards.
    - `echo` is true for an answer that repeats what is taken back.

    Texts are cut at 1,000 characters.
    """

    action: str
    before: str | None
    retired: str | None = None
    echo: bool = False


@dataclass(frozen=True, slots=True)
class UndoConflict(_Item):
    """A memory or a message that an undo leaves as it is, wholly or in part. `reason` says why.

    - "changed" means that somebody else has changed the memory since.
    - "key-taken" means that another memory has its key now.
    - "echo" means that the answer also repeats what another undo has taken back.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class UndoAnswer(_Item):
    """An answer that was given something which the undo takes back.

    `given` has the ids of those items. `echo` is true if the answer repeats one of them.
    """

    created: datetime
    given: list[str]
    echo: bool = False


@dataclass(frozen=True)
class Undone:
    """What an undo changes.

    - `id` names the undo. Once the undo is applied, `undo(of=id)` reverses it.
    - `until` is the time of the newest write that the undo covers. Later writes stay.
    - `changes` lists what is taken back, and `conflicts` lists what has to stay.
    - `answers` lists the answers that were given any of it.
    - `warnings` are sentences for you to read, such as that the writer's token is still valid.
    """

    id: str
    until: datetime
    changes: list[UndoChange]
    conflicts: list[UndoConflict]
    answers: list[UndoAnswer]
    warnings: list[str]


class UndoPlan(_Plan, Undone):
    """An undo that has changed nothing yet. It has the fields of `Undone`.

    `apply()` makes the changes and returns them. It is safe to repeat.
    """

    __slots__ = ("apply",)
    apply: Callable[..., Undone]


class AsyncUndoPlan(_Plan, Undone):
    """Like `UndoPlan`, with `await plan.apply()`."""

    __slots__ = ("apply",)
    apply: Callable[..., Awaitable[Undone]]


def preview_undo(**conditions: Any) -> ClientRequest[Undone]:
    """Plan an undo."""
    return replace(make_request("undo.preview", _read_undo, **conditions), timeout=_TIMEOUT_SECONDS)


def apply_undo(preview: ClientRequest[Undone], plan: Undone) -> ClientRequest[Undone]:
    """Apply the plan that a preview has returned."""
    request = make_request("undo.apply", _read_undo, **preview.arguments | {"until": plan.until})
    return replace(request, timeout=_TIMEOUT_SECONDS)


def _read_undo(body: Json) -> Undone:
    answers = [answer | {"created": datetime.fromisoformat(answer["created"])} for answer in body["answers"]]
    return Undone(
        id=body["id"],
        until=datetime.fromisoformat(body["until"]),
        changes=_read_items(UndoChange, body["changes"]),
        conflicts=_read_items(UndoConflict, body["conflicts"]),
        answers=_read_items(UndoAnswer, answers),
        warnings=body["warnings"],
    )


# ---- erasure ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ErasureItem(_Item):
    """A memory or a message that a plan would erase. `kind` is "memory" or "message".

    `reason` says why the item is in the plan; the guide to corrections lists the reasons. `text` is cut at 1,000
    characters.
    """

    kind: str
    reason: str


@dataclass(frozen=True)
class _ErasurePreview:
    user: str
    items: list[ErasureItem]
    held: bool


class ErasurePlan(_Plan, _ErasurePreview):
    """An erasure that has changed nothing yet.

    `apply()` erases exactly the `items`, for good, and is safe to repeat. `held` is true if the person is under a legal
    hold. Then `apply()` raises Conflict, and erases nothing.
    """

    __slots__ = ("apply",)
    apply: Callable[..., Erased]


class AsyncErasurePlan(_Plan, _ErasurePreview):
    """Like `ErasurePlan`, with `await plan.apply()`."""

    __slots__ = ("apply",)
    apply: Callable[..., Awaitable[Erased]]


@dataclass(frozen=True, slots=True)
class Erased:
    """The numbers of memories and messages that a plan has erased. Items that were already gone are not counted."""

    memories: int
    messages: int


def preview_erasure(**conditions: Any) -> ClientRequest[_ErasurePreview]:
    """Plan an erasure."""
    return replace(make_request("erasure_plans.preview", _read_erasure, **conditions), timeout=_TIMEOUT_SECONDS)


def apply_erasure(plan: _ErasurePreview) -> ClientRequest[Erased]:
    """Erase the items of a plan. The request has only their ids."""
    request = make_request("erasure_plans.apply", _read_erased, user=plan.user, ids=[item.id for item in plan.items])
    return replace(request, timeout=_TIMEOUT_SECONDS)


def _read_erasure(body: Json) -> _ErasurePreview:
    return _ErasurePreview(body["user"], _read_items(ErasureItem, body["items"]), body["held"])


def _read_erased(body: Json) -> Erased:
    return Erased(body["memories"], body["messages"])


def _read_items(kind: type[_ItemType], items: list[Json]) -> list[_ItemType]:
    """An older server sends fewer fields."""
    return [kind(**{field.name: item[field.name] for field in fields(kind) if field.name in item}) for item in items]
