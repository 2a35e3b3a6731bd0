"""Export a log's facts as JSON Lines, byte for byte, with a manifest (docs/privacy/audit.md).

1. `facts.jsonl` has one line for each fact: `{"headers": {…}, "value": "…"}`, where the value is exactly the text that
   its link covers. Erased facts are left out, even if the log has not been compacted yet. A filtered export also leaves
   out data that is being erased; a complete export needs that data, and the importing instance finishes the erasure.
2. Facts are ordered by source, then slot. So each slot's facts are in the order of their ordinals, those of a command
   are together, and the same facts give the same file for any number of partitions.
3. `manifest.json` is written last: without it, the export was interrupted. It has the filters, counts by type, the
   SHA-256 of the lines, and each slot's fact count and root (`heads`), against which a complete export is verified.
4. If an inbox has delivered to the log, a complete export has `inbox-positions.txt`, with a line for each partition.

A fact's *source* is the position of its command, and its *ordinal* is its number in its slot.
"""

from __future__ import annotations

import hashlib
import heapq
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self, TypeVar

from mnemolog.audit.log_reader import Facts, pages, retry_if_disturbed
from mnemolog.audit.past.being_erased import HidingReader, VisibilityFilter
from mnemolog.audit.past.state_at import Moment
from mnemolog.audit.verification.chain_walk import LogExtent, verify_extent
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord, Position
from mnemolog.domain.values.streams import fact_key
from mnemolog.inputs.text_files import text_of

AnyManifest = TypeVar("AnyManifest")


def manifest_text(form: str, manifest: Any) -> bytes:
    """Serialise a manifest, which must use `__slots__`, together with its format name."""
    return canonical_json.canonical({"format": form, **{name: getattr(manifest, name) for name in manifest.__slots__}})


def parsed_manifest(form: str, build: Callable[..., AnyManifest], raw: bytes) -> AnyManifest:
    """Parse a manifest of this format, and build it with `build`. Raises Malformed for any other format."""
    try:
        fields = canonical_json.loads(text_of(raw))
        kind = fields.pop("format")
        if kind == form:
            return build(**fields)
    except (ValueError, TypeError, KeyError, AttributeError, Malformed):
        kind = "unknown"
    message = (
        f"the manifest has the format {kind}; this version reads {form}. Check the path, or use the version of"
        " mnemolog that wrote it"
    )
    raise Malformed(message)


FORMAT = "mnemolog/export/1"
FACTS, MANIFEST = "facts.jsonl", "manifest.json"
_INBOX_POSITIONS = "inbox-positions.txt"

Chosen = Callable[[FactRecord], bool]


@dataclass(slots=True)
class ExportManifest:
    """The manifest of an export. `chosen` lists its filters. Only an unfiltered export can be imported."""

    created: str
    chosen: dict[str, str]
    epoch: int = 0
    facts: int = 0
    sha256: str = ""
    types: dict[str, int] = field(default_factory=dict)
    heads: dict[str, dict[str, Any]] = field(default_factory=dict)

    @property
    def whole(self) -> bool:
        """Whether the export contains all facts."""
        return not self.chosen

    def text(self) -> bytes:
        """Return the bytes of the manifest file."""
        return manifest_text(FORMAT, self)

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Parse a manifest file. Raises Malformed."""
        return parsed_manifest(FORMAT, cls, raw)


async def export(
    log: Facts,
    partitions: int,
    folder: Path,
    manifest: ExportManifest,
    predicate: Chosen = lambda _: True,
    on_progress: OnProgress = ignore_progress,
) -> ExportManifest:
    """Write an export into an empty folder, and return its completed manifest.

    Raises Corrupt if the log is inconsistent, or Unavailable if an erasure interferes with every attempt.

    1. Check every partition, and compute the heads.
    2. Write the wanted facts, merged by source. Start again if any was erased since the check.
    3. Write the manifest.
    """

    async def attempt() -> ExportManifest | None:
        hiding = HidingReader(log)
        extent = await verify_extent(hiding, partitions, on_progress)
        is_exported = predicate
        if not manifest.whole:
            await hiding.caught_up(range(partitions))
            is_visible = VisibilityFilter(hiding)
            # `is_visible` comes first, because it must see every record to learn each stream's owner.
            is_exported = lambda record: is_visible(record) and predicate(record)  # noqa: E731 -- it replaces the default

        if not await _write_facts(log, extent, folder / FACTS, manifest, is_exported):
            return None
        if manifest.whole and any(extent.inbox_positions):
            (folder / _INBOX_POSITIONS).write_bytes("".join(f"{text}\n" for text in extent.inbox_positions).encode())
        return manifest

    await retry_if_disturbed(attempt)
    write_manifest(folder, manifest)
    return manifest


def write_manifest(folder: Path, manifest: ExportManifest) -> None:
    """Write the manifest, which marks the export as complete."""
    (folder / MANIFEST).write_bytes(manifest.text() + b"\n")


@contextmanager
def open_fact_writer(file: Path, manifest: ExportManifest) -> Iterator[Callable[[FactRecord], None]]:
    """Yield a function that writes a fact to the file. On exit, record the counts and digest in the manifest."""
    digest = hashlib.sha256()
    types = Counter[str]()
    with file.open("wb") as lines:

        def write_fact(record: FactRecord) -> None:
            text = line(record)
            lines.write(text)
            digest.update(text)
            types[record.headers["ce_type"]] += 1

        yield write_fact

    manifest.facts = types.total()
    manifest.sha256 = digest.hexdigest()
    manifest.types = dict(sorted(types.items()))


async def _write_facts(log: Facts, extent: LogExtent, file: Path, manifest: ExportManifest, predicate: Chosen) -> bool:
    """Write the wanted facts and fill in the manifest. Return False if any were erased since the log was checked."""
    fact_count = 0
    with open_fact_writer(file, manifest) as write_fact:
        async for record in merge_partitions(
            {partition: read_with_order(log, partition, end) for partition, end in enumerate(extent.ends)}
        ):
            if record.key in extent.erased:
                continue
            fact_count += 1
            if predicate(record):
                write_fact(record)

    manifest.epoch = extent.epoch
    if manifest.whole:
        heads = sorted(extent.heads.items())
        manifest.heads = {str(slot): {"facts": size, "root": root.hex()} for slot, (size, root) in heads}
    # If a fact was erased since the check, the file would no longer match the heads.
    return fact_count == extent.facts


def line(record: FactRecord) -> bytes:
    """Return a fact as a line of `facts.jsonl`."""
    value = (record.value or b"").decode()
    return canonical_json.dumps({"headers": dict(record.headers), "value": value}) + b"\n"


def read(folder: Path) -> Iterator[FactRecord]:
    """Yield the facts of an export. Raises Malformed for a line that is not a fact."""
    with (folder / FACTS).open("rb") as file:
        for number, text in enumerate(file, 1):
            try:
                document = canonical_json.reread(text)
                headers = {str(name): str(value) for name, value in document["headers"].items()}
                key = fact_key(headers["stream"], int(headers["version"]))
                yield FactRecord(key, headers, document["value"].encode())
            except (ValueError, TypeError, KeyError, AttributeError) as error:
                message = (
                    f"line {number} of {FACTS} is not a fact; use an intact copy, or run `mnemolog audit export` again"
                )
                raise Malformed(message) from error


def read_inbox_positions(folder: Path) -> list[str]:
    """Return the inbox positions for each partition of the exported log.

    The list is empty if the log had no positions, or if the export contains only a part of the log.
    """
    file = folder / _INBOX_POSITIONS
    return text_of(file.read_bytes()).splitlines() if file.exists() else []


def open_export(folder: Path) -> ExportManifest:
    """Return the manifest of an export. Raises Malformed if the export is incomplete or its lines were changed."""
    try:
        manifest = ExportManifest.parse((folder / MANIFEST).read_bytes())
        digest = hashlib.sha256()
        with (folder / FACTS).open("rb") as file:
            while block := file.read(1 << 20):
                digest.update(block)
    except OSError as error:
        message = (
            f"{folder} is not a complete export: {error.strerror} ({Path(str(error.filename)).name}); "
            "specify the folder that `mnemolog audit export` wrote"
        )
        raise Malformed(message) from error
    if digest.hexdigest() != manifest.sha256:
        message = (
            f"{FACTS} was changed: its SHA-256 is not the one in the manifest; use an intact copy, or run `mnemolog"
            " audit export` again"
        )
        raise Malformed(message)
    return manifest


def until(moment: Moment, predicate: Chosen) -> Chosen:
    """Return a filter that also excludes facts written after this moment."""
    return lambda record: moment.covers(record) and predicate(record)


def since(moment: Moment, predicate: Chosen) -> Chosen:
    """Return a filter that also excludes facts written before this moment."""
    return lambda record: moment.precedes(record) and predicate(record)


PlacedFact = tuple[Position, int, int, int, FactRecord]
"""A fact preceded by its sort key: source, slot, ordinal and partition. The order is the same in every log."""


def place_fact(record: FactRecord) -> tuple[Position, int, int]:
    """Return a fact's sort key in an export: its source, slot and ordinal."""
    return Position.parse(record.headers["source"]), int(record.headers["slot"]), int(record.headers["ordinal"])


async def read_with_order(log: Facts, partition: int, below: int) -> AsyncIterator[PlacedFact]:
    """Yield the facts of a partition below an offset, each with its sort key."""
    if below:
        async for page in pages(log, partition, 0, below):
            for record in page:
                if record.value is not None and record.key != CONTROL_KEY:
                    yield *place_fact(record), partition, record


async def merge_partitions(
    sources: Mapping[int, AsyncIterator[PlacedFact]],
) -> AsyncIterator[FactRecord]:
    """Merge several partitions by source and then slot, which gives the same order for any partition count."""
    # Keep each partition's next fact in a heap. `async for … break` reads one fact, if there is one.
    next_facts: list[PlacedFact] = []
    for source in sources.values():
        async for first in source:
            heapq.heappush(next_facts, first)
            break

    while next_facts:
        *_, partition, record = heapq.heappop(next_facts)
        yield record
        async for following in sources[partition]:
            heapq.heappush(next_facts, following)
            break
