"""The usage log, which records who read what and when, and the rules for erasing its records.

1. A record counts the reads for one tenant, actor, action and scope in one UTC hour. It is rewritten under the same key
   as the counts grow, and the last write wins.
2. A key is a mnemolog id that contains the time of the first read and the scope's slot, but no names.
3. Query text is stored only if the deployment enables it.
4. Usage records are not facts. No decision depends on them, and a killed process may lose a few seconds of them.
5. `OwnerErased` erases the owner's records, and `PersonErasing` erases the person's. A session's or space's records are
   erased with its last fact.
6. A query can paraphrase a message or memory, so erasing either also erases the queries in its owner's records, but not
   the counts. The fact does not identify the owner, so records are selected by slot.
7. Only earlier reads are erased. A later read for the same names is recorded as finding nothing.
8. The usage log also stores each credential's last use, including writes and rejected requests. These entries contain
   no personal names, and are never erased.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple, Protocol

from mnemolog.domain.aggregates.memory import MemoryDeleted, MemoryErased
from mnemolog.domain.aggregates.message import MessageErased, message_of
from mnemolog.domain.aggregates.person import PersonErasing
from mnemolog.domain.aggregates.session import SessionErased
from mnemolog.domain.aggregates.space import SpaceErased
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.owner import OwnerErased
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.idempotency import WORKERS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.ids import parse_id, slot_in, slot_of, time_in
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.domain.values.times import SECOND, from_text, to_text

Action = Literal["read", "list", "count", "search", "audit"]
HOUR = 3_600 * SECOND
_ID_CHARACTERS = 36
_TURN_MICROSECONDS = 600 * SECOND
"""How long (µs) after storing a message a program may still use its text as a query."""


class UsageScope(NamedTuple):
    """What a read covered, such as an agent, a user or a stream (`session/{id}`). An empty scope means all data."""

    agent: str | None = None
    invoker: str | None = None
    stream: str | None = None


@dataclass(frozen=True, slots=True)
class UsageRecord:
    """A summary of similar reads within one hour.

    `first` and `last` are times in µs, `calls` counts the reads, and `found` counts their results.
    """

    key: str
    tenant: str
    actor: str
    action: Action
    scope: UsageScope
    first: int
    last: int
    calls: int
    found: int
    queries: tuple[str, ...] = ()

    def to_json(self) -> Json:
        """Return the record as JSON, without its key."""
        document: Json = {
            "tenant": self.tenant,
            "actor": self.actor,
            "action": self.action,
            "scope": {name: value for name, value in self.scope._asdict().items() if value is not None},
            "first": to_text(self.first),
            "last": to_text(self.last),
            "calls": self.calls,
            "found": self.found,
        }
        return document | ({"queries": list(self.queries)} if self.queries else {})


class LastUse(NamedTuple):
    """When a credential was last used for a tenant, in µs. `actor` is the credential's name in facts."""

    tenant: str
    actor: str
    at: int


@dataclass(frozen=True, slots=True)
class UsageFilter:
    """A filter on usage records. None matches anything. `since` and `before` limit the time of the first read (µs).

    `stream` is a stream name or id. `queries_in` selects records in this slot that have queries. `spared` excludes
    these people's records.
    """

    tenant: str | None = None
    agent: str | None = None
    invoker: str | None = None
    stream: str | None = None
    actor: str | None = None
    since: int | None = None
    before: int | None = None
    queries_in: int | None = None
    spared: frozenset[str] = frozenset()

    def fits(self, record: UsageRecord) -> bool:
        """Return whether a record matches."""
        scope = record.scope
        return (
            self.tenant in {None, record.tenant}
            and self.agent in {None, scope.agent}
            and self.invoker in {None, scope.invoker}
            and scope.invoker not in self.spared
            and self.actor in {None, record.actor}
            and self._fits_stream(scope.stream or "")
            and (self.since is None or record.first >= self.since)
            and (self.before is None or record.first < self.before)
            and self._fits_queries(record)
        )

    def _fits_stream(self, stream: str) -> bool:
        """Compare only the trailing ids, since either name may be a bare id."""
        return self.stream is None or stream.rpartition("/")[-1] == self.stream.rpartition("/")[-1]

    def _fits_queries(self, record: UsageRecord) -> bool:
        if self.queries_in is None:
            return True
        return bool(record.queries) and slot_in(record.key) == self.queries_in

    @property
    def slot(self) -> int | None:
        """The slot of all matching records, or None if there may be several."""
        if self.queries_in is not None:
            return self.queries_in
        if self.tenant is not None and self.agent is not None and self.invoker is not None:
            return slot_of(self.tenant, self.agent, self.invoker)
        return None if self.stream is None else _parse_final_slot(self.stream)


class Usage(Protocol):
    """The usage log of a deployment."""

    async def write(self, records: Sequence[UsageRecord]) -> None:
        """Upsert records by key. Raises Unavailable if the write may have failed."""
        ...

    async def records(self, usage_filter: UsageFilter, limit: int | None = None) -> Sequence[UsageRecord]:
        """Return the newest `limit` records, in ascending order of first read."""
        ...

    async def count(self, usage_filter: UsageFilter) -> int:
        """Count records."""
        ...

    async def remove(self, *selections: UsageFilter) -> int:
        """Permanently remove the records that match any filter, and return the count. Kafka uses tombstones."""
        ...

    async def redact(self, change: Callable[[UsageRecord], UsageRecord], *selections: UsageFilter) -> int:
        """Replace each record that matches any filter with `change(record)`, and return the number changed.

        As with `remove`, redaction is permanent. No records are lost if it is interrupted.
        """
        ...

    async def write_uses(self, uses: Sequence[LastUse]) -> None:
        """Store when credentials were last used. Raises Unavailable if that may have failed."""
        ...

    async def uses(self) -> Sequence[LastUse]:
        """Return when each credential was last used for each tenant."""
        ...

    async def close(self) -> None:
        """Close the usage log."""
        ...


def last_uses(uses: Iterable[LastUse]) -> Mapping[tuple[str, str], int]:
    """Return when each credential was last used, keyed by (tenant, actor). Uses for subscribers count as well."""
    last_times: dict[tuple[str, str], int] = {}
    for use in uses:
        credential = use.tenant.partition("/")[0], use.actor
        last_times[credential] = max(use.at, last_times.get(credential, 0))
    return last_times


def slot_of_scope(tenant: str, scope: UsageScope) -> int:
    """Return the slot of a scope's owner or stream, or else of the tenant."""
    if scope.agent is not None and scope.invoker is not None:
        return slot_of(tenant, scope.agent, scope.invoker)
    stream_slot = None if scope.stream is None else _parse_final_slot(scope.stream)
    return slot_of(tenant) if stream_slot is None else stream_slot


def _parse_final_slot(stream: str) -> int | None:
    identifier = parse_id(stream[-_ID_CHARACTERS:])
    return None if identifier is None else slot_in(identifier)


def get_hour_start(now: int) -> int:
    """Return the start of the hour that contains `now`. Records of earlier hours no longer change."""
    return now // HOUR * HOUR


def encode_usage(record: UsageRecord) -> bytes:
    """Encode a usage record's value as JSON."""
    return canonical_json.dumps(record.to_json())


def decode_usage(key: str, value: bytes) -> UsageRecord:
    """Decode a usage record. Raises Malformed."""
    try:
        document: dict[str, Any] = canonical_json.reread(value)
        return UsageRecord(
            key,
            document["tenant"],
            document["actor"],
            document["action"],
            UsageScope(**document["scope"]),
            from_text(document["first"]),
            from_text(document["last"]),
            document["calls"],
            document["found"],
            tuple(document.get("queries", ())),
        )
    except (ValueError, KeyError, TypeError) as error:
        message = f"the usage record {key} cannot be read: {error!r}"
        raise Malformed(message) from error


def select_newest(records: Iterable[UsageRecord], limit: int | None = None) -> Sequence[UsageRecord]:
    """Return the newest `limit` records in ascending order."""
    oldest_first = sorted(records, key=lambda record: (record.first, record.key))
    return oldest_first if limit is None else oldest_first[max(0, len(oldest_first) - limit) :]


_ERASING_RECORDS = {OwnerErased.TYPE, PersonErasing.TYPE, SessionErased.TYPE, SpaceErased.TYPE}


def find_erased_usage(record: FactRecord) -> UsageFilter | None:
    """Return a filter for the usage records that a fact erases, or None if it erases none."""
    if record.value is None or record.headers.get("ce_type") not in _ERASING_RECORDS:
        return None

    fact = decode_fact(record, linked=False)
    match fact.payload:
        case OwnerErased(agent=agent, invoker=invoker):
            return UsageFilter(fact.tenant, agent, invoker, before=fact.time)
        case PersonErasing(user=user):
            return UsageFilter(fact.tenant, invoker=user, before=fact.time)
        case Erased(ended=True):
            name = f"{kind_of(fact.stream)}/{own_id(fact.stream)}"
            return UsageFilter(fact.tenant, stream=name, before=fact.time)
        case _:
            return None


_ERASING_TEXTS = {MemoryDeleted.TYPE, MemoryErased.TYPE, MessageErased.TYPE}


def find_erased_queries(record: FactRecord) -> UsageFilter | None:
    """Return a filter for the usage records whose queries a fact erases, or None if it erases none.

    Workers erase old data or finish a caller's erasure, so their facts erase only queries as old as that data.
    Otherwise, a retention policy would wipe an active user's queries every night. An erasure plan that searched for a
    text erases the matching queries itself, so its facts erase none.
    """
    if record.value is None or record.headers.get("ce_type") not in _ERASING_TEXTS:
        return None

    fact = decode_fact(record, linked=False)
    if "keeps_searches" in fact.payload.model_fields_set:
        return None

    before = fact.time
    if fact.actor.startswith(WORKERS):
        if isinstance(fact.payload, Erased):
            subjects = [erased_fact.subject for erased_fact in fact.payload.took]
        else:
            subjects = [fact.subject]
        newest = max((time_in(message_of(subject)) for subject in subjects), default=0)
        before = min(before, newest + _TURN_MICROSECONDS)
    return UsageFilter(fact.tenant, before=before, queries_in=fact.slot)


def drop_queries(record: UsageRecord, matches: Callable[[str], bool] = lambda _: True) -> UsageRecord:
    """Return a copy of a usage record without the queries that `matches` selects. By default, all are removed."""
    return replace(record, queries=tuple(query for query in record.queries if not matches(query)))
