"""The list of erasures: what a log has erased, hidden and revoked, so that no backup brings it back (docs/backup.md).

1. The file is JSON Lines: a header with the time of the list, a line for each thing, and a last line with their number.
   A list without that last line was interrupted, and is refused.
2. A line has a stream, a subject in it, and links of facts. It contains nothing that a caller wrote: streams and
   subjects are ids, and a link is a hash over a salt that was erased with the content.
3. A link identifies one fact of one log for ever. What a restored log has written since under the same version or
   sequence id has another link, so an older list never affects it.
4. `erased` is what is erased or being erased (including what an owner's erasure still only hides), `hidden` what is
   soft-deleted and within its grace period, `revoked` a revoked credential.

`find_returned` finds what a list names and a log has again.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.aggregates.access import (
    ClientCreated,
    ClientRevoked,
    KeyCreated,
    KeyRevoked,
    TokenCreated,
    TokenRevoked,
)
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted
from mnemolog.domain.aggregates.message import MessageAdded, MessageErased
from mnemolog.domain.aggregates.session import EventDeleted, SessionDeleted
from mnemolog.domain.aggregates.space import SpaceDeleted
from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.codec import decode_fact, link_of
from mnemolog.domain.erasure.owner import OwnerErased
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.text_files import lines as text_lines
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import from_text, to_text

FORMAT = "mnemolog/erasures/1"
How = Literal["erased", "hidden", "revoked"]
ERASED = frozenset(name for name, kind in FACTS.items() if issubclass(kind, Erased))
_HIDES = frozenset(kind.TYPE for kind in (EventDeleted, SessionDeleted, SpaceDeleted, MemoryDeleted))
ACCESS = frozenset(
    kind.TYPE for kind in (ClientCreated, ClientRevoked, TokenCreated, TokenRevoked, KeyCreated, KeyRevoked)
)
_OWNED = frozenset(kind.TYPE for kind in (MemoryAdded, MessageAdded))


@dataclass(frozen=True, slots=True)
class Line:
    """One thing on the list: what happened to it, its stream and subject, and the links of its facts."""

    how: How
    stream: str
    subject: str
    links: tuple[str, ...]

    def text(self) -> bytes:
        """Return the line as it is in the file."""
        return canonical_json.dumps(
            {"how": self.how, "stream": self.stream, "subject": self.subject, "links": self.links}
        )


@dataclass(slots=True)
class _OpenErasures:
    """What the first pass over a partition leaves open: hidden things, and owners whose erasure is under way."""

    hidden: set[tuple[str, str]] = field(default_factory=set)
    owners: dict[str, tuple[int, OwnerErased]] = field(default_factory=dict)
    live: dict[tuple[str, str, str], str] = field(default_factory=dict)


async def lines(log: Facts, partitions: int, on_progress: OnProgress = ignore_progress) -> AsyncIterator[Line]:
    """Yield what a log has erased, hidden and revoked.

    For each partition:

    1. Read it once. Each `Erased` names what it erased. Collect what is hidden and not erased later.
    2. If anything is only hidden, read again for the links of its facts.
    3. Read on from where the first pass ended: facts erased since may have been missing in both passes.
    """
    for partition in range(partitions):
        left, end = _OpenErasures(), await log.end(partition)
        async for line in _read_lines(pages(log, partition, 0, end, on_progress), left):
            yield line
        if left.hidden or left.owners:
            async for line in _read_second_pass(log, partition, left, on_progress):
                yield line
        async for line in _read_lines(pages(log, partition, end, on_progress=on_progress), left):
            yield line


async def _read_lines(read: AsyncIterator[Sequence[FactRecord]], left: _OpenErasures) -> AsyncIterator[Line]:
    async for page in read:
        for record in page:
            if record.value is not None and record.key != CONTROL_KEY:
                for line in _scan_fact(record, left):
                    yield line


def _scan_fact(record: FactRecord, left: _OpenErasures) -> Iterator[Line]:
    kind, stream, subject = record.headers["ce_type"], record.headers["stream"], record.headers["ce_subject"]
    if kind in _HIDES:
        left.hidden.add((stream, subject))
    elif kind == OwnerErased.TYPE:
        fact = decode_fact(record, linked=False)
        assert isinstance(fact.payload, OwnerErased)  # noqa: S101 -- said by its type, for the type checker
        left.owners[stream] = fact.payload.bound(fact.ordinal), fact.payload
    elif kind in ERASED:
        yield from _list_erased(kind, stream, subject, canonical_json.reread(record.value or b"")["body"]["took"], left)
    elif kind in ACCESS:
        yield from _scan_credential(record, left)


def _list_erased(
    kind: str, stream: str, subject: str, took: list[dict[str, Any]], left: _OpenErasures
) -> Iterator[Line]:
    if kind == MessageErased.TYPE:  # it erases messages of a group, each listed by itself
        for gone in took:
            yield Line("erased", stream, gone["subject"], (gone["link"],))
        return
    for gone in took:
        left.hidden.discard((stream, gone["subject"]))
    left.hidden.discard((stream, subject))
    left.owners.pop(stream, None)
    yield Line("erased", stream, subject, tuple(gone["link"] for gone in took))


def _scan_credential(record: FactRecord, left: _OpenErasures) -> Iterator[Line]:
    fact = decode_fact(record)
    match fact.payload:
        case ClientCreated(client=client):
            left.live[fact.stream, "client", client] = fact.link.hex()
        case TokenCreated(token=token):
            left.live[fact.stream, "token", token] = fact.link.hex()
        case KeyCreated(key=key):
            left.live[fact.stream, "key", key] = fact.link.hex()
        case ClientRevoked(client=client):
            yield from _list_revoked(fact.stream, left.live.pop((fact.stream, "client", client), None))
        case TokenRevoked(token=token):
            yield from _list_revoked(fact.stream, left.live.pop((fact.stream, "token", token), None))
        case KeyRevoked(key=key):
            yield from _list_revoked(fact.stream, left.live.pop((fact.stream, "key", key), None))
        case _:
            return


def _list_revoked(stream: str, link: str | None) -> Iterator[Line]:
    if link is not None:
        yield Line("revoked", stream, own_id(stream), (link,))


async def _read_second_pass(
    log: Facts, partition: int, left: _OpenErasures, on_progress: OnProgress
) -> AsyncIterator[Line]:
    async for page in pages(log, partition, on_progress=on_progress):
        for record in page:
            if record.value is None or record.key == CONTROL_KEY:
                continue
            kind, stream, subject = record.headers["ce_type"], record.headers["stream"], record.headers["ce_subject"]
            if (stream, subject) in left.hidden and kind not in ERASED:
                memory = kind.startswith("memory.")  # a deleted memory has no grace period
                yield Line("erased" if memory else "hidden", stream, subject, (link_of(record).hex(),))
            elif kind in _OWNED and left.owners and _is_withheld(record, left):
                yield Line("erased", stream, subject, (link_of(record).hex(),))


def _is_withheld(record: FactRecord, left: _OpenErasures) -> bool:
    """Return whether an owner's erasure that is under way hides this memory or message."""
    fact = decode_fact(record, linked=False)
    whose = getattr(fact.payload, "agent", None), getattr(fact.payload, "invoker", None)
    return any(
        fact.ordinal < below and whose == (hidden.agent, hidden.invoker) and name.startswith(f"{fact.tenant}/owner/")
        for name, (below, hidden) in left.owners.items()
    )


# ---- the file --------------------------------------------------------------------------------------------------------


async def write(
    log: Facts, partitions: int, path: Path, created: str, on_progress: OnProgress = ignore_progress
) -> int:
    """Write the list of a log's erasures; return its number of lines. An existing file is replaced at the end."""
    fresh = path.with_name(f"{path.name}.part")
    count = 0
    with fresh.open("wb") as file:
        file.write(canonical_json.dumps({"format": FORMAT, "created": created}) + b"\n")
        async for line in lines(log, partitions, on_progress):
            file.write(line.text() + b"\n")
            count += 1
        file.write(canonical_json.dumps({"lines": count}) + b"\n")
    fresh.replace(path)
    return count


@dataclass(frozen=True, slots=True)
class Erasures:
    """A list that was read: its time, its number of lines, and the line of each link."""

    created: str
    lines: int
    links: dict[bytes, Line]


def read(path: Path) -> Erasures:
    """Read a list. Raises Malformed if the file is not a complete list."""
    links: dict[bytes, Line] = {}
    try:
        with path.open("rb") as opened:
            file = (line for line in text_lines(opened) if line.strip())
            head = canonical_json.loads(next(file, "{}"))
            if head.get("format") != FORMAT:
                message = f"{path} is not a list of erasures ({FORMAT})"
                raise Malformed(message)
            created = to_text(from_text(head["created"]))
            count, end = 0, None
            for raw in file:
                said = canonical_json.reread(raw)
                if "lines" in said:
                    end = int(said["lines"])
                    break
                line = Line(said["how"], said["stream"], said["subject"], ())
                for link in map(bytes.fromhex, said["links"]):
                    if line.how == "erased" or link not in links:  # listed twice if it was hidden and later erased
                        links[link] = line
                count += 1
    except OSError as error:
        message = f"the list of erasures {path} cannot be read: {error.strerror}"
        raise Malformed(message) from error
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        message = f"{path} is not a list of erasures: it has a line that cannot be read"
        raise Malformed(message) from error
    if end != count:
        message = f"the list of erasures {path} was cut short: write it again with mnemolog erasures list"
        raise Malformed(message)
    return Erasures(created, count, links)


_SOFT_DELETIONS = frozenset(kind.TYPE for kind in (EventDeleted, SessionDeleted, SpaceDeleted))


@dataclass(frozen=True, slots=True, order=True)
class ErasureRecord:
    """What happened to a thing, and where it is: a stream and a subject, or a credential by its kind and id."""

    how: How
    stream: str
    subject: str


@dataclass(slots=True)
class ReturnedData:
    """The result of a search for things that were erased and are in the log again.

    `unknown` counts facts that were erased before the list was made but are not on it: the list is of another log.
    """

    things: set[ErasureRecord] = field(default_factory=set)
    facts: int = 0
    unknown: int = 0


async def find_returned(
    log: Facts, partitions: int, erasures: Erasures, on_progress: OnProgress = ignore_progress
) -> ReturnedData:
    """Search a log for everything on a list, except what already has a null record."""
    found = ReturnedData()
    for partition in range(partitions):
        one = _Partition(erasures)
        async for page in pages(log, partition, on_progress=on_progress):
            for record in page:
                one.take(record)
        one.add_to(found)
    return found


class _Partition:
    """The search of one partition."""

    def __init__(self, erasures: Erasures) -> None:
        self._links = erasures.links
        self._until = from_text(erasures.created)
        self._found: dict[str, ErasureRecord] = {}
        self._hidden: set[tuple[str, str]] = set()
        self._live: dict[tuple[str, str], bytes] = {}
        self._unknown = 0

    def take(self, record: FactRecord) -> None:
        if record.value is None:
            self._found.pop(record.key, None)
            return
        if record.key == CONTROL_KEY:
            return
        kind = record.headers["ce_type"]
        if kind in ERASED and from_text(record.headers["ce_time"]) <= self._until:
            took = canonical_json.reread(record.value)["body"]["took"]
            self._unknown += sum(bytes.fromhex(gone["link"]) not in self._links for gone in took)
        if kind in ACCESS:
            self._track_credential(record)
        elif kind not in ERASED:
            if kind in _SOFT_DELETIONS:
                self._hidden.add((record.headers["stream"], record.headers["ce_subject"]))
            line = self._links.get(link_of(record))
            if line is not None:
                self._found[record.key] = ErasureRecord(line.how, line.stream, line.subject)

    def _track_credential(self, record: FactRecord) -> None:
        fact = decode_fact(record)
        match fact.payload:
            case ClientCreated(client=client):
                self._live[fact.stream, f"client/{client}"] = fact.link
            case TokenCreated(token=token):
                self._live[fact.stream, f"token/{token}"] = fact.link
            case KeyCreated(key=key):
                self._live[fact.stream, f"key/{key}"] = fact.link
            case ClientRevoked(client=client):
                self._live.pop((fact.stream, f"client/{client}"), None)
            case TokenRevoked(token=token):
                self._live.pop((fact.stream, f"token/{token}"), None)
            case KeyRevoked(key=key):
                self._live.pop((fact.stream, f"key/{key}"), None)
            case _:
                return

    def add_to(self, found: ReturnedData) -> None:
        things = {
            thing
            for thing in self._found.values()
            if thing.how == "erased" or (thing.stream, thing.subject) not in self._hidden
        }
        things |= {ErasureRecord("revoked", *where) for where, link in self._live.items() if link in self._links}
        found.things |= things
        found.facts += len(self._found)
        found.unknown += self._unknown
