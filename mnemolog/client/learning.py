"""Learning and undo for both clients: their requests and what they return, without any input or output."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from typing import Any, NamedTuple, TypeVar

from mnemolog.client import models
from mnemolog.client.models import Entry, Json, Message
from mnemolog.client.requests import ClientRequest, Name, Whose, make_request

_TIMEOUT = 900.0
"""Seconds for a request in which a model reads a piece, or thousands of changes are undone."""


class Dropped(NamedTuple):
    """A sentence of the model that was not stored: it is "unsupported", "known", "too long" or one "too many"."""

    text: str
    reason: str


@dataclass(slots=True)
class Learned:
    """What was learned from a conversation, and how many `tokens` that has cost.

    `cut` has the ids of messages of which only the beginning was read, `failed` of those without a valid answer.
    """

    added: list[Entry] = field(default_factory=list)
    replaced: list[Entry] = field(default_factory=list)
    dropped: list[Dropped] = field(default_factory=list)
    cut: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    tokens: int = 0


@dataclass(frozen=True, slots=True)
class Origin:
    """A memory with the `model` that learned it, the cited messages that still exist, and what it has `replaced`."""

    memory: Entry
    model: str | None
    sources: list[Message]
    replaced: list[Entry]
    successor: Entry | None


@dataclass(frozen=True, slots=True)
class _Item:
    id: str
    text: str
    user: str
    agent: str
    conversation: str | None


@dataclass(frozen=True, slots=True)
class UndoChange(_Item):
    """`action` is "retire", "restore" or "update" for a memory, "withdraw" or "reinstate" for a message.

    If the memory gets an earlier `text`, `before` is the one that it loses. Texts are cut at 1,000 characters.
    """

    action: str
    before: str | None


@dataclass(frozen=True, slots=True)
class UndoConflict(_Item):
    """What is not taken back, or not all of it. `reason` is "changed" (by somebody else, since) or "key-taken"."""

    reason: str


@dataclass(frozen=True, slots=True)
class UndoAnswer(_Item):
    """An answer, and the ids of those memories and messages that it was `given` and that the undo concerns."""

    created: datetime
    given: list[str]


@dataclass(frozen=True)
class Undone:
    """An undo of writes up to the time `until`. Once it is applied, `undo(of=id)` reverses it."""

    id: str
    until: datetime
    changes: list[UndoChange]
    conflicts: list[UndoConflict]
    answers: list[UndoAnswer]
    warnings: list[str]


@dataclass(frozen=True)
class UndoPlan(Undone):
    """An undo that has changed nothing yet. `apply()` does it and returns what has changed; it may be repeated."""

    apply: Callable[[], Undone] = field(repr=False, compare=False)


@dataclass(frozen=True)
class AsyncUndoPlan(Undone):
    """Like `UndoPlan`, with `await plan.apply()`."""

    apply: Callable[[], Awaitable[Undone]] = field(repr=False, compare=False)


_T = TypeVar("_T", bound=_Item)


def learn(name: Name, whose: Whose, total: Learned, **arguments: Any) -> ClientRequest[str | None]:
    """Learn one piece, and add it to `total`. The result is `after` for the next piece, if there is one."""

    def read(body: Json) -> str | None:
        total.added += map(models.entry, body["added"])
        total.replaced += map(models.entry, body["replaced"])
        total.dropped += [Dropped(one["text"], one["reason"]) for one in body["dropped"]]
        total.cut += body["cut"]
        total.failed += body["failed"]
        total.tokens += body["tokens"]
        return str(body["next"]) if body["next"] else None

    return replace(make_request("learning.learn", read, name=name, **whose, **arguments), timeout=_TIMEOUT)


def get_origin(identifier: Name) -> ClientRequest[Origin]:
    """Return where a memory came from."""
    return make_request("learning.origin", _read_origin, id=identifier)


def preview_undo(**conditions: Any) -> ClientRequest[Undone]:
    """Plan an undo."""
    return replace(make_request("undo.preview", _read_undo, **conditions), timeout=_TIMEOUT)


def apply_undo(preview: ClientRequest[Undone], plan: Undone) -> ClientRequest[Undone]:
    """Apply the plan that a preview has returned."""
    request = make_request("undo.apply", _read_undo, **preview.arguments | {"until": plan.until})
    return replace(request, timeout=_TIMEOUT)


def _read_origin(body: Json) -> Origin:
    sources, replaced = [*map(models.message, body["sources"])], [*map(models.entry, body["replaced"])]
    successor = models.entry(body["successor"]) if body["successor"] else None
    return Origin(models.entry(body["memory"]), body["model"], sources, replaced, successor)


def _read_undo(body: Json) -> Undone:
    answers = [one | {"created": datetime.fromisoformat(one["created"])} for one in body["answers"]]
    return Undone(
        id=body["id"],
        until=datetime.fromisoformat(body["until"]),
        changes=_read_items(UndoChange, body["changes"]),
        conflicts=_read_items(UndoConflict, body["conflicts"]),
        answers=_read_items(UndoAnswer, answers),
        warnings=body["warnings"],
    )


def _read_items(kind: type[_T], items: list[Json]) -> list[_T]:
    return [kind(**{one.name: item[one.name] for one in fields(kind)}) for item in items]
