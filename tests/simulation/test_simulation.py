"""Simulate crashes, duplicates, zombies, erasures and compaction on the real core, in hundreds of seeded worlds.

Each world is simulated once, and each test checks one invariant on the result. A failure prints its seed:

    make simulate ARGS="--seed 17"          that world again, and nothing else
    make simulate                           20,000 of them
    make simulate ARGS="--runs 100000"      as many as you like
    make simulate ARGS="--nightly 7"        other worlds
"""

from __future__ import annotations

import asyncio
import tempfile
import traceback
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

from mnemolog.domain.aggregates.undo import is_abandonment
from tests.support.simulation.forgetting import ForgettingWorld
from tests.support.simulation.judge import QUESTIONS
from tests.support.simulation.late_replies import OWN_UNDO, check_withdrawals
from tests.support.simulation.restoring import RestoringWorld
from tests.support.simulation.world import World

pytestmark = pytest.mark.simulation

STEPS = 70
SQLITE_INTERVAL = 40
"""One in this many simulations runs on SQLite, which is dozens of times slower than memory."""


@cache
def collect_failures(seeds: range) -> dict[str, list[str]]:
    """Run a simulation for each seed, and return the failures grouped by invariant."""
    failures: dict[str, list[str]] = defaultdict(list)
    for seed in seeds:
        asyncio.run(_simulate(seed, failures))
    return failures


async def _simulate(seed: int, failures: dict[str, list[str]]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        world = World(seed, Path(folder) if seed % SQLITE_INTERVAL == 0 else None)
        try:
            await world.live(STEPS)
        except Exception:  # noqa: BLE001 -- a world that ends early fails every invariant
            for invariant in QUESTIONS:
                failures[invariant].append(_describe_failure(seed))
        else:
            for name, check in QUESTIONS.items():
                try:
                    await check(world)
                except Exception:  # noqa: BLE001 -- the test reports it with its seed
                    failures[name].append(_describe_failure(seed))
        finally:
            await world.close()


def _describe_failure(seed: int) -> str:
    return f"make simulate ARGS='--seed {seed}'\n{traceback.format_exc()}"


def assert_invariant(invariant: str, seeds: range) -> None:
    failures = collect_failures(seeds)[invariant]
    assert not failures, f"{len(failures)} of {len(seeds)} worlds; the first:\n{failures[0]}"


def test_guarantee_1_numbers_are_gapless_and_never_reused(seeds: range) -> None:
    """Covers stream versions, slot ordinals, sequence ids and message numbers. Times must also increase."""
    assert_invariant("numbers", seeds)


def test_guarantee_2_an_accepted_commands_facts_are_written_atomically_and_exactly_once(seeds: range) -> None:
    assert_invariant("facts once", seeds)


def test_guarantee_3_a_repeat_within_the_window_gets_the_first_acceptance(seeds: range) -> None:
    """Retries must be deduplicated across crashes, compaction and erasure."""
    assert_invariant("repeats", seeds)


def test_guarantee_4_stale_tokens_are_refused_and_current_ones_are_not(seeds: range) -> None:
    """Among concurrent writes with the same `If-Match` or `created_at`, only the first succeeds."""
    assert_invariant("conflicts", seeds)


def test_guarantee_6_live_views_equal_those_rebuilt_from_the_log_compacted_or_whole(seeds: range) -> None:
    """Compacting the log does not change the rows, indexes or counts of the views."""
    assert_invariant("views", seeds)


def test_guarantee_9_committed_data_survives_any_crash(seeds: range) -> None:
    assert_invariant("survival", seeds)


def test_every_readable_memory_is_found_by_search_and_nothing_else_has_a_vector(seeds: range) -> None:
    """Search must stay complete after the index is lost or a store is restored."""
    assert_invariant("vectors", seeds)


def test_hash_chains_verify_after_compaction(seeds: range) -> None:
    """An `Erased` fact keeps the hashes of the facts that it removed."""
    assert_invariant("chains", seeds)


def test_the_same_commands_produce_byte_identical_facts(seeds: range) -> None:
    """Restarts and batch sizes must not affect the facts."""
    assert_invariant("determinism", seeds)


def test_guarantee_7_due_data_is_erased_despite_crashes(seeds: range) -> None:
    assert_invariant("retention", seeds)


def test_an_audit_finds_nothing_wrong(seeds: range) -> None:
    assert_invariant("audit", seeds)


def test_guarantee_7_an_erasure_covers_everything_before_its_request_and_nothing_after_its_response(
    seeds: range,
) -> None:
    async def simulate(seed: int) -> None:
        world = ForgettingWorld(seed)
        try:
            await world.live(STEPS)
            await world.judge_cutoffs()
            for invariant in ("views", "chains", "determinism", "audit"):
                await QUESTIONS[invariant](world)
        except Exception:  # noqa: BLE001 -- reported with its seed
            pytest.fail(_describe_failure(seed))

    for seed in seeds[::8]:
        asyncio.run(simulate(seed))


def test_guarantee_7_a_restored_backup_keeps_the_same_protections_as_the_original_log(
    seeds: range, tmp_path: Path
) -> None:
    """Erased data stays erased, and holds, undos, retirements and policies are preserved."""

    async def simulate(seed: int) -> None:
        world = RestoringWorld(seed)
        try:
            await world.live(STEPS)
            await world.judge_restores(tmp_path / str(seed))
        except Exception:  # noqa: BLE001 -- reported with its seed
            pytest.fail(_describe_failure(seed))

    for seed in seeds[::8]:
        asyncio.run(simulate(seed))


def test_nothing_is_learned_twice_and_lineages_stay_in_order(seeds: range) -> None:
    assert_invariant("lineages", seeds)


def test_a_published_reply_is_withdrawn_if_and_only_if_it_is_late(seeds: range) -> None:
    """A reply is late if its question was edited or undone, or if one of its sources was erased or undone."""
    assert_invariant("late replies", seeds)


def test_simulation_produces_late_replies_after_edits_undos_and_erasures() -> None:
    """Without late replies in the simulation, the withdrawal test would pass vacuously."""

    async def list_causes(seed: int) -> set[str]:
        world = World(seed, None)
        await world.live(STEPS)
        undos = await check_withdrawals(world)
        await world.close()
        return {"erasure" if undo == OWN_UNDO else "edit" if is_abandonment(undo) else "undo" for undo in undos}

    causes: set[str] = set()
    for seed in range(50):
        causes |= asyncio.run(list_causes(seed))
        if causes == {"edit", "undo", "erasure"}:
            return
    pytest.fail(f"replies were late only after {causes}")
