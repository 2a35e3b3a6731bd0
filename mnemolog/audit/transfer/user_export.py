"""The export of one user's facts, in the format of any partial export.

Other exports check the whole log first, for which they keep something of every erased fact in memory. This one checks
only the hash chains of the user's streams, so its memory depends on the user's data alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from mnemolog.audit.log_reader import AuditSubject, Differences, Facts, collect_records, retry_if_disturbed
from mnemolog.audit.past.being_erased import HidingReader, VisibilityFilter
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.audit.transfer.export import FACTS, Chosen, ExportManifest, open_fact_writer, place_fact, write_manifest
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import FactRecord, Position


async def export_user(
    log: Facts,
    partitions: int,
    folder: Path,
    manifest: ExportManifest,
    predicate: Chosen = lambda _: True,
    on_progress: OnProgress = ignore_progress,
) -> ExportManifest:
    """Like `export`, for the `tenant` and the `invoker` that the manifest has chosen."""
    user = UserFacts(manifest.chosen["tenant"], manifest.chosen["invoker"])
    await user.find_streams(log, range(partitions), on_progress)
    own_partitions = sorted({partition_of(slot, partitions) for slot in user.list_slots()})
    await user.find_parents_and_orphans(log, own_partitions)

    hiding = HidingReader(user.reader(log))
    records: list[FactRecord] = []
    for partition in own_partitions:
        records += await _read_checked(hiding, partition, partitions, user)
    await hiding.caught_up(own_partitions)

    with open_fact_writer(folder / FACTS, manifest) as write_fact:
        for record in filter(VisibilityFilter(hiding), sorted(records, key=place_fact)):
            headers = record.headers
            if user.owns_fact(headers["stream"], headers["ce_subject"], int(headers["version"])) and predicate(record):
                write_fact(record)
                manifest.epoch = Position.parse(headers["source"]).epoch
    write_manifest(folder, manifest)
    return manifest


async def _read_checked(log: Facts, partition: int, partitions: int, user: UserFacts) -> Sequence[FactRecord]:
    """Return a partition's facts. Raises Corrupt if a fact in one of the user's streams was altered or removed.

    A fact that is erased during the read also seems removed, so only a difference that is found twice counts.
    """
    suspected: set[str] = set()

    async def attempt() -> Sequence[FactRecord] | None:
        records = await collect_records(log, [partition], AuditSubject(tenant=user.tenant).wants)
        differences = Differences()
        check = ChainCheck(partition, partitions, differences)
        check.take(record for record in records if record.headers["stream"] in user.streams)
        check.finish_streams()

        if confirmed := suspected.intersection(differences.said):
            message = f"the log is inconsistent: {min(confirmed)} (mnemolog audit verify lists everything)"
            raise Corrupt(message)
        suspected.update(differences.said)
        return None if differences.count else records

    return await retry_if_disturbed(attempt)
