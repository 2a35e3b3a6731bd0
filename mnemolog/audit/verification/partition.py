"""Verify a partition by checking its chains, signed heads and views, and by deciding its commands again."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from mnemolog.audit.log_reader import Differences, Facts, OpenLog, pages, retry_if_disturbed
from mnemolog.audit.verification.chain_walk import ChainCheck, continue_check
from mnemolog.audit.verification.lag import count_facts, wait_until
from mnemolog.audit.verification.rederivation import ChainSummary, Derivation, DerivationCounts, FoldedState, SlotShare
from mnemolog.audit.verification.stores import FoldedViews, Project, compare, fold_to
from mnemolog.domain.ports.audit import OnProgress, StoredViews, ignore_progress
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.rules import Rules


@dataclass(frozen=True, slots=True)
class SlotHead:
    """A signed head's entry for a slot: its number of facts, and the Merkle root over their links.

    `name` identifies the head in messages.
    """

    name: str
    slot: int
    facts: int
    root: bytes


@dataclass(slots=True)
class PartitionReport:
    """The result for one partition. `heads` maps each slot to its fact count and its root in hex.

    `strays` are the offsets of records that are not facts.
    """

    partition: int
    found: Differences = field(default_factory=Differences)
    facts: int = 0
    derived: int = 0  # facts reproduced byte for byte from their commands
    folded: int = 0  # the facts that were applied without that check
    rows: int | None = None  # the view rows that were compared, or None if the views were skipped
    heads: dict[int, tuple[int, str]] = field(default_factory=dict)
    strays: Sequence[int] = ()
    unprojected: int = 0  # facts not compared because the views lag


class _Attempt(NamedTuple):
    report: PartitionReport
    folded: FoldedViews
    has_sound_chains: bool


class ParallelVerifier(Protocol):
    """Runs parts of a verification in other processes."""

    async def walk_chains(self, partition: int, heads: Sequence[SlotHead]) -> tuple[PartitionReport, ChainSummary]:
        """Check a partition's hash chains, like the `walk_chains` function."""
        ...

    async def rederive_facts(self, partition: int, to: ChainSummary) -> Sequence[tuple[DerivationCounts, Differences]]:
        """Decide a partition's commands again, split across several processes that each run `rederive_facts`."""
        ...


@dataclass(frozen=True, slots=True)
class Check:
    """The inputs of a verification.

    `state` creates an empty state. If `views` is None, the views are not compared. If `apart` is set, other processes
    check the chains and decide the commands again, while this one folds and compares the views. `lag_seconds` is how
    long to wait for lagging views.
    """

    partitions: int
    state: Callable[[], FoldedState]
    project: Project
    rules: Sequence[Rules]
    views: StoredViews | None = None
    heads: Sequence[SlotHead] = ()
    on_progress: OnProgress = ignore_progress
    apart: ParallelVerifier | None = None
    lag_seconds: float = 0


async def walk_chains(log: Facts, partition: int, check: Check) -> tuple[PartitionReport, ChainSummary]:
    """Check the chains of a partition, and compare its slots with the signed heads.

    Return the report, and the summary that the later steps need.
    """
    report = PartitionReport(partition)
    signed_heads = [head for head in check.heads if head.slot % check.partitions == partition]
    sizes_by_slot: dict[int, list[int]] = {}
    for head in signed_heads:
        sizes_by_slot.setdefault(head.slot, []).append(head.facts)

    walk = ChainCheck(partition, check.partitions, report.found, sizes_by_slot)
    await continue_check(log, walk, check.on_progress)

    current_heads: Mapping[int, tuple[int, bytes]] = walk.heads()
    for head in signed_heads:
        size, _ = current_heads.get(head.slot, (0, b""))
        if size < head.facts:
            report.found.wrong(
                f"slot {head.slot}: {head.name} counts {head.facts} facts, only {size} are left: the last are missing"
            )
        elif walk.root(head.slot, head.facts) != head.root:
            report.found.wrong(f"slot {head.slot}: its first {head.facts} facts do not match {head.name}")

    report.facts = walk.facts
    if isinstance(log, OpenLog):
        report.strays = log.list_strays(partition)
    report.heads = {slot: (size, root.hex()) for slot, (size, root) in current_heads.items()}
    sizes = {slot: size for slot, (size, _) in current_heads.items()}
    return report, ChainSummary(walk.end, walk.position, walk.last, sizes, walk.holes())


async def verify_partition(log: Facts, partition: int, check: Check) -> tuple[PartitionReport, FoldedViews]:
    """Verify a partition. Return the result and the views built from its facts.

    1. Check chains, versions and ordinals, and compare the roots with signed heads. If the log itself is wrong here,
       the other steps are skipped: there is nothing reliable to compare with.
    2. Decide the kept commands again, and fold the views from the facts.
    3. Compare the stored views with that fold.

    Facts that arrive during this are ignored. A fact that is erased during it may exist in one step and be missing in
    the next, so if there are differences and something was erased, the verification is retried. Raises Unavailable
    after five attempts.
    """

    async def attempt() -> tuple[PartitionReport, FoldedViews] | None:
        start = await log.end(partition)
        report, folded, has_sound_chains = await _verify_once(log, partition, check)
        may_be_disturbed = has_sound_chains and report.found.count and await _was_erased_since(log, partition, start)
        return None if may_be_disturbed else (report, folded)

    return await retry_if_disturbed(attempt)


async def _verify_once(log: Facts, partition: int, check: Check) -> _Attempt:
    """Run one verification attempt. If the chains are broken, nothing else is checked.

    Broken chains cannot be caused by a concurrent erasure.
    """
    if check.apart is not None:
        return await _verify_in_parallel(log, partition, check, check.apart)

    report, summary = await walk_chains(log, partition, check)
    folded = FoldedViews(check.project)
    if report.found.count:
        return _Attempt(report, folded, has_sound_chains=False)
    end = await _find_fold_end(partition, check, summary.end)

    def fold_fact(fact: Fact) -> None:
        if fact.offset < end:
            folded.take(fact)

    all_slots = SlotShare(partition, check.partitions)
    watched = folded.watch_lists(log, check.views, end)
    counts, differences = await rederive_facts(log, all_slots, check, summary, fold_fact, watched)
    _add_derivation(report, counts, differences)

    folded.offset = end
    if check.views is not None:
        report.rows = await compare(log, check.views, folded, partition, report.found, check.on_progress)
        report.unprojected = await count_facts(log, partition, folded.offset, summary.end)
    return _Attempt(report, folded, has_sound_chains=True)


async def _find_fold_end(partition: int, check: Check, end: int) -> int:
    if (views := check.views) is None:
        return end

    async def has_caught_up() -> bool:
        checkpoint = await views.checkpoint(partition)
        return (checkpoint.offset if checkpoint else 0) >= end

    await wait_until(has_caught_up, check.lag_seconds)
    checkpoint = await views.checkpoint(partition)
    return end if checkpoint is None else min(checkpoint.offset, end)


async def rederive_facts(
    log: Facts,
    share: SlotShare,
    check: Check,
    summary: ChainSummary,
    on_fact: Callable[[Fact], None] | None = None,
    fact_reader: Facts | None = None,
) -> tuple[DerivationCounts, Differences]:
    """Replay the commands for a subset of slots, and return the counts and any differences from the log.

    The facts are read from `fact_reader` if it is given, and otherwise from `log`.
    """
    differences = Differences()
    derivation = Derivation(share, check.state(), check.rules, differences, on_fact)
    await derivation.run(log, summary, check.on_progress, fact_reader)
    return derivation.done, differences


def _add_derivation(report: PartitionReport, counts: DerivationCounts, differences: Differences) -> None:
    report.derived += counts.equal
    report.folded += counts.folded
    report.found.add(differences)


async def _verify_in_parallel(
    log: Facts, partition: int, check: Check, parallel_verifier: ParallelVerifier
) -> _Attempt:
    """Fold and compare the views here, while other processes check the chains and decide the commands again.

    If the chains are wrong, only that is reported, and the other results are dropped.
    """
    folded = FoldedViews(check.project)
    differences = Differences()
    end = await log.end(partition)
    comparing = asyncio.ensure_future(_compare_views(log, partition, check, folded, differences, end=end))
    tasks: list[asyncio.Future[Any]] = [comparing]
    try:
        report, summary = await parallel_verifier.walk_chains(partition, check.heads)
        if report.found.count:
            return _Attempt(report, FoldedViews(check.project), has_sound_chains=False)
        deriving = asyncio.ensure_future(parallel_verifier.rederive_facts(partition, summary))
        tasks.append(deriving)
        parts, report.rows = await asyncio.gather(deriving, comparing)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    for counts, share_differences in parts:
        _add_derivation(report, counts, share_differences)
    report.found.add(differences)
    if report.rows is not None:
        report.unprojected = await count_facts(log, partition, folded.offset, end)
    return _Attempt(report, folded, has_sound_chains=True)


async def _compare_views(
    log: Facts, partition: int, check: Check, folded: FoldedViews, differences: Differences, *, end: int
) -> int | None:
    try:
        end = await _find_fold_end(partition, check, end)
        await fold_to(folded.watch_lists(log, check.views, end), folded, partition, end)
        if check.views is None:
            return None
        return await compare(log, check.views, folded, partition, differences, check.on_progress)
    except Malformed as error:  # Re-derivation also reports this fact.
        differences.wrong(str(error))
        return None


async def _was_erased_since(log: Facts, partition: int, start: int) -> bool:
    async for page in pages(log, partition, start):
        if any(record.value is None for record in page):
            return True
    return False
