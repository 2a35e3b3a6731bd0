"""Export one user's facts, in the same format as any other partial export.

Other exports verify the whole log first, which uses memory for every erased fact. This one only verifies the hash
chains of the user's streams. It keeps just the locations of their facts, and then rereads them in batches (see
`past/rereading.py`).
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from mnemolog.audit.log_reader import AuditSubject, Differences, Facts, pages, retry_if_disturbed
from mnemolog.audit.past.being_erased import HidingReader, VisibilityFilter
from mnemolog.audit.past.history import list_erased_entries
from mnemolog.audit.past.rereading import Location, Rereader, locate, make_missing_fact_error, split_batches
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.audit.transfer.export import FACTS, Chosen, ExportManifest, open_fact_writer, place_fact, write_manifest
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.streams import fact_key


class _PlacedFact(NamedTuple):
    place: tuple[Position, int, int]
    key: str
    location: Location


async def export_user(
    log: Facts,
    partitions: int,
    folder: Path,
    manifest: ExportManifest,
    predicate: Chosen = lambda _: True,
    on_progress: OnProgress = ignore_progress,
) -> ExportManifest:
    """Like `export`, but only for the `tenant` and `invoker` chosen in the manifest."""
    user = UserFacts(manifest.chosen["tenant"], manifest.chosen["invoker"])
    await user.find_streams(log, range(partitions), on_progress)
    own_partitions = sorted({partition_of(slot, partitions) for slot in user.list_slots()})
    await user.find_parents_and_orphans(log, own_partitions)

    hiding = HidingReader(user.reader(log))
    placed_facts: list[_PlacedFact] = []
    for partition in own_partitions:
        placed_facts += await _locate_checked(hiding, partition, partitions, user)
    await hiding.caught_up(own_partitions)

    erased_since: set[str] = set()

    def add_erasure(fact: Fact) -> None:
        erased_since.update(fact_key(entry.stream, entry.version) for entry in list_erased_entries(fact))

    rereader = Rereader(log, hiding, user.streams | user.parents, add_erasure)
    is_visible = VisibilityFilter(hiding)
    with open_fact_writer(folder / FACTS, manifest) as write_fact:
        for batch, locations in split_batches(sorted(placed_facts), lambda placed: [placed.location]):
            records = await rereader.read(locations)
            for placed in batch:
                record = records.get(placed.location)
                if record is None and placed.key not in erased_since:
                    raise make_missing_fact_error()
                if record is not None and placed.key not in erased_since and is_visible(record) and predicate(record):
                    write_fact(record)
                    manifest.epoch = Position.parse(record.headers["source"]).epoch
    write_manifest(folder, manifest)
    return manifest


async def _locate_checked(hiding: HidingReader, partition: int, partitions: int, user: UserFacts) -> list[_PlacedFact]:
    """Locate the user's facts in a partition. Raises Corrupt if a fact in one of their streams was altered or removed.

    A concurrent erasure also looks like a removal, so a difference is only reported if it is found twice.
    """
    suspected: set[str] = set()
    is_of_tenant = AuditSubject(tenant=user.tenant).wants

    async def attempt() -> list[_PlacedFact] | None:
        differences = Differences()
        check = ChainCheck(partition, partitions, differences)
        placed_facts: dict[str, _PlacedFact] = {}
        async for page in pages(hiding, partition):
            records = list(filter(is_of_tenant, page))
            check.take(record for record in records if record.headers["stream"] in user.streams)
            for record in records:
                hiding.remember_parent(record)
                headers = record.headers
                if user.owns_fact(headers["stream"], headers["ce_subject"], int(headers["version"])):
                    placed_facts[record.key] = _PlacedFact(place_fact(record), record.key, locate(partition, record))
            for tombstone in (record for record in page if record.value is None):
                placed_facts.pop(tombstone.key, None)
        check.finish_streams()

        if confirmed := suspected.intersection(differences.said):
            message = f"the log is inconsistent: {min(confirmed)} (mnemolog audit verify lists everything)"
            raise Corrupt(message)
        suspected.update(differences.said)
        return None if differences.count else list(placed_facts.values())

    return await retry_if_disturbed(attempt)
