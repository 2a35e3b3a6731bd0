"""The JSON that DataRobot's SDKs read. The OpenAPI document is made from these types."""

from typing import Any

from typing_extensions import TypedDict  # pydantic doesn't support `typing.TypedDict` before Python 3.12.

from mnemolog.service.models import Timestamp


class MemorySpace(TypedDict):
    """A memory space."""

    memorySpaceId: str
    userId: str
    tenantId: str
    description: str | None
    llmModelName: str | None
    llmBaseUrl: str | None
    customInstructions: str | None
    createdAt: Timestamp
    deduplicationKey: str | None


class Session(TypedDict):
    """A session."""

    id: str
    participants: list[str]
    description: str | None
    metadata: dict[str, Any] | None
    lifecycleStrategies: list[dict[str, Any]]
    version: int
    createdAt: Timestamp
    deduplicationKey: str | None


class Event(TypedDict):
    """An event. `createdAt` is when it was last written."""

    sequenceId: int
    body: dict[str, Any]
    eventType: str
    emitterType: str
    emitterId: str | None
    createdAt: Timestamp


class EventBatch(TypedDict):
    """The events of one write."""

    items: list[Event]


class _Page(TypedDict):
    offset: int
    limit: int
    total: int


class MemorySpaces(_Page):
    """A page of memory spaces."""

    items: list[MemorySpace]


class Sessions(_Page):
    """A page of sessions."""

    items: list[Session]


class Events(_Page):
    """A page of events."""

    items: list[Event]


class Version(TypedDict):
    """The version of the API."""

    versionString: str


class Detail(TypedDict):
    """An error: a message, or a list of validation errors."""

    detail: str | list[dict[str, Any]]
