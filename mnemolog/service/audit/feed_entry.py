"""The schema of a change feed entry. The docstrings and descriptions are published in the OpenAPI document."""

from typing import Annotated, Any, Literal, NotRequired

from pydantic import ConfigDict, Field, with_config
from typing_extensions import TypedDict  # Before Python 3.12, pydantic rejects the TypedDict in `typing`.

from mnemolog.domain.values.schema import Json
from mnemolog.service.events.models import SessionEvent

_OPEN = ConfigDict(extra="allow")


@with_config(_OPEN)
class FeedFields(TypedDict, total=False):
    """The fields set by a change. Each value fully replaces the previous one, and omitted fields are unchanged."""

    type: Annotated[str, Field(description="an event's type")]
    body: Annotated[Json, Field(description="an event's body")]
    emitter: Annotated[Json, Field(description="who wrote an event; if its `type` is `agent`, its `id` is the agent")]
    withdrawn: Annotated[bool, Field(description="true if an undo withdraws an event, and false if it reinstates it")]
    undo: Annotated[str | None, Field(description="the id of the undo that made the change")]
    user: Annotated[str | None, Field(description="the user of a named session's event, or of a space")]
    session: Annotated[str | None, Field(description="the name of an event's session, if it was added by name")]
    deduplication_key: Annotated[str | None, Field(description="the name of a named session, in `session-created`")]
    created: Annotated[str | None, Field(description="the original time, if it differs from the entry's `time`")]
    space: Annotated[str, Field(description="the id of the space that contains a session")]
    content: Annotated[str, Field(description="the text of a memory or message")]
    metadata: Annotated[Json | None, Field(description="the metadata of an event, memory, message or session")]
    cloudevent: Annotated[Json, Field(description="the attributes of the CloudEvent that published a memory's text")]


class FeedDifference(TypedDict):
    """A changed field, for display. `before` is present only if the earlier value was readily available."""

    field: str
    before: NotRequired[Any]
    after: NotRequired[Any]


class FeedCall(TypedDict):
    """A tool call in a message."""

    id: str
    name: str
    arguments: Annotated[str, Field(description="JSON text")]


class FeedReceipt(TypedDict):
    """The arguments of `/audit/erasures/{id}/receipt`."""

    id: str
    event: NotRequired[int]
    conversation: NotRequired[bool]


class FeedMeaning(TypedDict):
    """Describes the effect of an erasure, a deletion or a legal hold, for display. It covers the whole fact."""

    action: Annotated[
        Literal["erased", "expired", "deleted", "hidden", "held", "released", "bookkeeping"],
        Field(
            description="`deleted` data awaits erasure, and its earlier changes are `hidden`;"
            " `bookkeeping` is an internal step, such as the copy of a hold"
        ),
    ]
    item: Annotated[str, Field(description="the kind of item, such as `event`, `conversation`, `person` or `hold`")]
    counts: NotRequired[Annotated[dict[str, int], Field(description="the number of items by kind")]]
    records: NotRequired[Annotated[int, Field(description="for a person, the number of records erased in all")]]
    receipt: NotRequired[FeedReceipt]


class FeedUndo(TypedDict):
    """Describes the change that an undo made to one item, for display."""

    id: Annotated[
        str, Field(description="the undo's id, which all of its changes share; pass it as `of` to reverse it")
    ]
    reversal: NotRequired[Annotated[str, Field(description="the id that this undo's reversal has, or would have")]]
    item: Literal["memory", "message", "event"]
    action: Literal["updated", "retired", "restored", "withdrawn", "reinstated"]
    type: NotRequired[Annotated[str, Field(description="an event's current type")]]
    edit: NotRequired[Annotated[bool, Field(description="true if an edit of a message caused the undo")]]


@with_config(_OPEN)
class FeedEntry(TypedDict):
    """A change to one item, which is identified by `stream` and `subject`."""

    stream: Annotated[str, Field(description="`TENANT/KIND/ID`; for an event, the last part is its `session_id`")]
    version: Annotated[int, Field(description="the fact's number in its stream, from 0")]
    slot: Annotated[int, Field(description="the shard that contains the stream")]
    ordinal: Annotated[int, Field(description="the fact's number in its slot")]
    subject: Annotated[str, Field(description="`event/SEQUENCE`, `message/ID`, or the id of the stream's own item")]
    what: Annotated[
        str,
        Field(
            description="the kind of change, such as `event-appended`; `erased` means that the item must be deleted,"
            " and `erased-fact` stands for an earlier change whose content is gone"
        ),
    ]
    position: Annotated[str, Field(description="the position of the command, as `epoch:offset`")]
    time: Annotated[str, Field(description="when the change was stored, in ISO 8601 with microseconds")]
    actor: Annotated[str | None, Field(description="who made the change, such as `token/ID`")]
    command: Annotated[str, Field(description="the id of the command that made the change")]
    changes: NotRequired[
        Annotated[list[FeedDifference], Field(description="depends on when you poll; absent with `shape=copy`")]
    ]
    cursor: NotRequired[Annotated[str, Field(description="with `shape=copy`, the `after` that follows this entry")]]
    event: NotRequired[
        Annotated[SessionEvent, Field(description="with `shape=copy`, the event as `GET /events` would list it now")]
    ]
    took: NotRequired[Annotated[int, Field(description="for an erasure, the number of erased facts")]]
    meaning: NotRequired[FeedMeaning]
    undo: NotRequired[FeedUndo]
    fields: NotRequired[FeedFields]
    expired: NotRequired[Annotated[dict[str, int], Field(description="for an expiry, the erased facts by subject")]]
    agentID: Annotated[str | None, Field(description="the agent of a memory or message")]
    invokerID: Annotated[str | None, Field(description="the user whose data has changed; null for deletions")]
    calls: NotRequired[list[FeedCall]]
