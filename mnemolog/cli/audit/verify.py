"""`mnemolog audit verify`: check the log, decide its commands again, and compare views and vectors with the result.

1. Partitions are verified in parallel, each in its own process. If only one large partition is left, one process reads
   through it, then several decide its commands again, each for some of its slots. This process compares the views.
2. With `--resume FILE`, the progress is stored in the file, and continued after an interruption. At the end, the file
   is deleted. Results of another log or with other heads are ignored. Heads that were signed after the start are left
   for the next verification.
3. If something cannot be checked now, such as a vector index that a running server has open, this is reported, but does
   not count as a difference.

Former rules: facts contain a hash of the rules under which they were decided, but refused commands leave no facts. So
to decide them again, an audit must know all rules that applied while the stored commands were received
(`MNEMOLOG_COMMAND_DAYS`, Kafka's retention). They are in a file with one line of `mnemolog config rules` for each.
"""

from __future__ import annotations

import argparse
import asyncio
import hashlib
import json
import os
import sqlite3
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import asdict, dataclass, fields, replace
from functools import partial
from pathlib import Path
from typing import Any

from mnemolog.audit.log_reader import Differences, Facts, pages
from mnemolog.audit.verification.partition import (
    Check,
    ParallelVerifier,
    PartitionReport,
    SlotHead,
    rederive_facts,
    verify_partition,
    walk_chains,
)
from mnemolog.audit.verification.rederivation import ChainSummary, DerivationCounts, SlotShare, candidates, shares
from mnemolog.audit.verification.stores import FoldedViews, Memories, compare_vectors, memories
from mnemolog.cli.operator.deployment import deployment, open_audit_log
from mnemolog.domain.ports.audit import OnProgress, StoredViews
from mnemolog.domain.text_files import text_of
from mnemolog.domain.values.errors import Corrupt, Malformed, Unavailable
from mnemolog.domain.values.rules import Rules
from mnemolog.process import pool
from mnemolog.process.progress_bar import ProgressBar
from mnemolog.projections.projector import project
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.checks import is_key
from mnemolog.settings.kept import list_graces
from mnemolog.settings.settings import BadConfiguration, Settings
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State


def line_of(rules: Rules) -> str:
    """Return rules as one line of JSON."""
    return json.dumps(asdict(rules)) + "\n"


def former_rules(settings: Settings) -> Sequence[Rules]:
    """Return the rules in the file that the settings name, or none. Raises BadConfiguration."""
    if not settings.former_rules:
        return ()
    try:
        lines = text_of(Path(settings.former_rules).read_bytes()).split("\n")
        return [_parse_rules(line) for line in lines if line.strip()]
    except (OSError, ValueError, TypeError, AttributeError, Malformed) as error:
        message = (
            f"MNEMOLOG_FORMER_RULES must name a file of lines that `mnemolog config rules` has printed, and"
            f" {settings.former_rules} is none: {error}"
        )
        raise BadConfiguration(message) from None


def _list_kept_rules(settings: Settings) -> Sequence[Rules]:
    """Return the rules under each grace period that the data folder has kept."""
    graces = list_graces(settings.data) if settings.runtime == "embedded" else []
    return [replace(settings, grace_days=days).rules() for days in graces]


def _parse_rules(line: str) -> Rules:
    read: dict[str, Any] = json.loads(line)
    said: dict[str, Any] = {name: tuple(value) if isinstance(value, list) else value for name, value in read.items()}
    said.setdefault("unique_ids", False)  # a line from before this rule existed
    said.setdefault("relearning", False)
    for one in fields(Rules):
        if type(said.get(one.name, one.default)) is not type(one.default):
            message = f"{one.name} is of another type"
            raise TypeError(message)
    return Rules(**said)


_Signed = Sequence[Mapping[str, Any]]
"""Signed heads as in their files, oldest first."""


async def verify(settings: Settings, options: argparse.Namespace) -> int:
    """Verify everything; return 1 if anything differs."""
    partitions = deployment(settings).partitions
    jobs = options.jobs or os.cpu_count() or 1
    signed, results = _load_progress(
        options.resume, _read_signed_heads(options), partial(_identify_task, settings, partitions)
    )
    task, heads = _identify_task(settings, partitions, signed), _read_heads(signed)
    left = [partition for partition in range(partitions) if partition not in results]
    known: dict[int, Memories] = {}

    def save_result(result: PartitionReport) -> None:
        results[result.partition] = result
        _save_progress(options.resume, task, results)

    with ProgressBar() as bar:
        if jobs > 1 and len(left) > 1:
            with pool.processes(min(jobs, len(left)), bar.update) as several:
                async for one in several.run(_verify_in_process, [(settings, partition, heads) for partition in left]):
                    save_result(one)
        else:
            for partition in left:
                result, folded = await _verify_one(settings, partition, heads, bar.update, jobs)
                known[partition] = memories(folded)
                save_result(result)
        found = Differences()
        for partition in sorted(results):
            found.add(results[partition].found)
        if any(one.rows is None for one in results.values()):
            vectors = "not compared: the log itself differs"
        else:
            vectors = await _verify_vectors(settings, options, known, partitions, found)
    if options.resume is not None:
        options.resume.unlink(missing_ok=True)
    _report(list(results.values()), vectors, found, as_json=options.json)
    return 1 if found.count else 0


def _read_signed_heads(options: argparse.Namespace) -> _Signed:
    """Return the signed heads. Raises Corrupt if the heads themselves are invalid."""
    if options.heads is None:
        return ()
    from mnemolog.audit import verifier

    if not is_key(options.trust or ""):
        message = (
            "--heads needs --trust: the public key that signed them, 64 hex digits, as `mnemolog audit sign` prints it"
        )
        raise BadConfiguration(message)
    try:
        heads = verifier.read_heads(options.heads)
        verifier.check_heads(heads, options.trust)
    except (verifier.Refused, OSError, ValueError, KeyError) as error:
        message = f"the heads in {options.heads} do not hold: {error}"
        raise Corrupt(message) from error
    return heads


def _read_heads(signed: _Signed) -> Sequence[SlotHead]:
    """Return the claims of signed heads, without duplicates."""
    if not signed:
        return ()
    from mnemolog.audit.proof.signed_heads import claims

    return list({(claim.slot, claim.facts): claim for head in signed for claim in claims(head)}.values())


async def _verify_one(
    settings: Settings, partition: int, heads: Sequence[SlotHead], on_progress: OnProgress, jobs: int = 1
) -> tuple[PartitionReport, FoldedViews]:
    async with open_audit_log(settings) as here, deployment(settings).views() as views:
        large = jobs > 1 and await here.log.end(partition) >= pool.SHARED_FROM
        with start_verifiers(settings, here.partitions, jobs, on_progress) if large else nullcontext() as apart:
            check = replace(_check(settings, here.partitions, on_progress), views=views, heads=heads, apart=apart)
            return await verify_partition(here.log, partition, check)


def _check(settings: Settings, partitions: int, on_progress: OnProgress) -> Check:
    rules = settings.rules()
    return Check(
        partitions,
        lambda: _create_state(rules),
        project,
        candidates(rules, [*former_rules(settings), *_list_kept_rules(settings)]),
        on_progress=on_progress,
    )


def _create_state(rules: Rules) -> State:
    """Return an empty state in a temporary database, with the same indexes as a snapshot."""
    return State(SqliteSnapshot(sqlite3.connect("", isolation_level=None), rules))


# ---- side by side ----------------------------------------------------------------------------------------------------


@contextmanager
def start_verifiers(
    settings: Settings, partitions: int, jobs: int, on_progress: OnProgress
) -> Iterator[ParallelVerifier]:
    """Provide `jobs` processes that verify one partition together. They are started at once."""
    with pool.processes(jobs, on_progress) as several:
        yield _PoolVerifier(settings, partitions, jobs, several)


@dataclass(frozen=True, slots=True)
class _PoolVerifier:
    """One process reads through the partition, then all decide commands again, each for a share."""

    settings: Settings
    partitions: int
    jobs: int
    several: pool.Processes

    async def walk_chains(self, partition: int, heads: Sequence[SlotHead]) -> tuple[PartitionReport, ChainSummary]:
        """Read through a partition in one process."""
        (one,) = [one async for one in self.several.run(_walk, [(self.settings, partition, heads)])]
        return one

    async def rederive_facts(self, partition: int, to: ChainSummary) -> Sequence[tuple[DerivationCounts, Differences]]:
        """Decide a partition's commands again, in all processes."""
        mine = shares(partition, self.partitions, to, self.jobs)
        return [one async for one in self.several.run(_derive, [(self.settings, share, to) for share in mine])]


def _walk(
    settings: Settings, partition: int, heads: Sequence[SlotHead], on_progress: OnProgress
) -> tuple[PartitionReport, ChainSummary]:
    async def walk() -> tuple[PartitionReport, ChainSummary]:
        async with open_audit_log(settings) as here:
            return await walk_chains(
                here.log, partition, replace(_check(settings, here.partitions, on_progress), heads=heads)
            )

    return asyncio.run(walk())


def _derive(
    settings: Settings, share: SlotShare, to: ChainSummary, on_progress: OnProgress
) -> tuple[DerivationCounts, Differences]:
    async def derive() -> tuple[DerivationCounts, Differences]:
        async with open_audit_log(settings) as here:
            return await rederive_facts(here.log, share, _check(settings, here.partitions, on_progress), to)

    return asyncio.run(derive())


def _verify_in_process(
    settings: Settings, partition: int, heads: Sequence[SlotHead], on_progress: OnProgress
) -> PartitionReport:
    return asyncio.run(_verify_one(settings, partition, heads, on_progress))[0]


# ---- vectors ---------------------------------------------------------------------------------------------------------


async def _verify_vectors(
    settings: Settings, options: argparse.Namespace, known: dict[int, Memories], partitions: int, found: Differences
) -> str:
    """Compare the vector index; return a sentence about the result."""
    try:
        index = deployment(settings).vectors()
    except Unavailable as error:
        return f"not compared: {error}"
    except Corrupt as error:
        found.wrong(str(error))
        return "not readable"
    try:
        embed = load_embedder(settings).embed if options.embed else None
        async with open_audit_log(settings) as here, deployment(settings).views() as views:
            for partition in range(partitions):
                if partition not in known:
                    known[partition] = await _fold_memories(here.log, views, partition)
            count = await compare_vectors(here.log, index, known, found, embed)
    except Unavailable as error:
        return f"not compared: {error}"
    finally:
        await index.close()
    return f"{count:,} compared" + (" and embedded again" if options.embed else "")


async def _fold_memories(log: Facts, views: StoredViews, partition: int) -> Memories:
    """Fold the memories of a partition that was verified in another process, or before an interruption."""
    folded = FoldedViews(project)
    at = await views.checkpoint(partition)
    end = at.offset if at else 0
    async for page in pages(log, partition, below=end):
        folded.take_records([record for record in page if "/memory/" in record.key])
    folded.offset = end
    return memories(folded)


# ---- what is kept and said -------------------------------------------------------------------------------------------


def _identify_task(settings: Settings, partitions: int, signed: _Signed) -> str:
    """Return a hash that identifies the log and the heads. The last head confirms all earlier ones."""
    log = deployment(settings).address
    last = signed[-1]["signature"] if signed else None
    return hashlib.sha256(repr((log, partitions, len(signed), last)).encode()).hexdigest()


def _load_progress(
    file: Path | None, signed: _Signed, task: Callable[[_Signed], str]
) -> tuple[_Signed, dict[int, PartitionReport]]:
    """Return the heads to verify with, and the stored results. A new verification uses all heads."""
    if file is None or not file.exists():
        return signed, {}
    try:
        said = json.loads(file.read_text("utf-8"))
        done = {int(p): _parse_report(one) for p, one in said["done"].items()}
        begun = str(said["task"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        message = f"{file} was not written by `mnemolog audit verify --resume`; name another file"
        raise BadConfiguration(message) from error
    for newer in range(max(1, len(signed))):
        before = signed[: len(signed) - newer]
        if task(before) == begun:
            if newer:
                sys.stderr.write(f"{file} goes on with the heads that it was begun with: {newer} newer not compared\n")
            return before, done
    sys.stderr.write(f"{file} is of another log or of other heads: all is verified anew\n")
    return signed, {}


def _parse_report(one: dict[str, Any]) -> PartitionReport:
    found = Differences(**one.pop("found"))
    heads = {int(slot): (int(size), str(root)) for slot, (size, root) in one.pop("heads").items()}
    return PartitionReport(**one, found=found, heads=heads)


def _save_progress(file: Path | None, task: str, results: dict[int, PartitionReport]) -> None:
    if file is not None:
        fresh = file.with_name(f"{file.name}.new")
        text = json.dumps({"task": task, "done": {str(p): asdict(one) for p, one in results.items()}})
        fresh.write_text(text, "utf-8")
        fresh.replace(file)


def _report(results: Sequence[PartitionReport], vectors: str, found: Differences, *, as_json: bool) -> None:
    facts, derived, folded = (sum(getattr(one, name) for one in results) for name in ("facts", "derived", "folded"))
    rows = sum(one.rows or 0 for one in results)
    strays = sorted((one.partition, offset) for one in results for offset in one.strays)
    if as_json:
        told: dict[str, Any] = {"facts": facts, "derived": derived, "folded": folded, "rows": rows, "vectors": vectors}
        told |= {"differences": found.count, "first": found.said}
        if strays:
            told["strays"] = [f"{partition}@{offset}" for partition, offset in strays]
        sys.stdout.write(json.dumps(told, ensure_ascii=False) + "\n")
        return
    for partition, offset in strays:
        sys.stdout.write(f"PASSED OVER  partition {partition}, offset {offset}: no fact, or in MNEMOLOG_SKIP_FACTS\n")
    for text in found.said:
        sys.stdout.write(f"DIFFERS  {text}\n")
    if found.count > len(found.said):
        sys.stdout.write(f"… and {found.count - len(found.said):,} more\n")
    sys.stdout.write(
        f"{facts:,} facts walked: chains, versions, ordinals\n"
        f"{derived:,} decided again from kept commands, {folded:,} folded as they stand\n"
        f"{rows:,} rows compared; vectors: {vectors}\n"
        f"{f'{found.count:,} differences' if found.count else 'nothing differs'}\n"
    )
