"""The port by which the retention worker finds what is due. It uses indexes by time and never scans all data.

Times are µs since 1970. Pages are ordered by time; `skip` passes over items that were proposed before but not deleted.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, NamedTuple, Protocol

Category = Literal["memories", "messages"]
HiddenKind = Literal["memory", "session", "event", "space", "owner"]


class Policy(NamedTuple):
    """A tenant's retention policy: the version that set it last, and days per category; None means off."""

    tenant: str
    version: int
    memories: int | None
    messages: int | None
    usage: int | None


class DueRecord(NamedTuple):
    """A memory or message that is older than its tenant's retention policy allows."""

    id: str
    created: int


class DueTimer(NamedTuple):
    """A session with a due lifecycle strategy, or a memory that has expired or was retired at `due`."""

    tenant: str
    id: str
    due: int


class DueExtraction(NamedTuple):
    """A session that waits for the extraction of memories."""

    tenant: str
    space: str
    session: str


class HiddenRecord(NamedTuple):
    """Something hidden but not yet erased. `entry` is an event's number, otherwise empty."""

    tenant: str
    kind: HiddenKind
    id: str
    entry: str
    since: int


class Due(Protocol):
    """What is due in one deployment. Every read raises `Unavailable` if it cannot give a complete answer."""

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        ...

    async def policies(self) -> Sequence[Policy]:
        """Return all policies that were ever set."""
        ...

    async def policy(self, tenant: str) -> Policy | None:
        """Return a tenant's present policy, or None if it was never set."""
        ...

    async def records(
        self, partition: int, tenant: str, category: Category, before: int, skip: int, limit: int
    ) -> Sequence[DueRecord]:
        """Return a tenant's records that were created before a time, oldest first."""
        ...

    async def count_older(self, tenant: str, category: Category, before: int) -> int:
        """Count these records in all partitions."""
        ...

    async def timers(self, partition: int, kind: str, until: int, skip: int, limit: int) -> Sequence[DueTimer]:
        """Return the sessions or memories with a timer of this type that is due at a time."""
        ...

    async def extractions(self, partition: int, skip: int, limit: int) -> Sequence[DueExtraction]:
        """Return the sessions that wait for the extraction of memories, the longest wait first."""
        ...

    async def list_hidden(self, partition: int, until: int, skip: int, limit: int) -> Sequence[HiddenRecord]:
        """Return what was hidden before a time and is not yet erased, oldest first."""
        ...

    async def count_hidden(self, partition: int) -> int:
        """Count what is hidden but not yet erased."""
        ...
