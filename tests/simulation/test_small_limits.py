"""Run the tests of everything that works in pages or batches once more, with limits of a few items.

`tests/support/small_limits` shrinks the limits. Each suite needs a new process, because the limits are fixed on import.
"""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.small_limits.catalogue import EXCUSED, SHRUNK, find_limits, is_excused, is_shrunk, may_have_limits

pytestmark = [pytest.mark.simulation, pytest.mark.timeout(900)]
ROOT = Path(__file__).parents[2]

NEED_REAL_LIMITS = (
    "tests/contract/test_store_redis.py::test_a_message_of_100_characters",
    "tests/unit/projections/test_merging.py::test_64_partitions",
    "tests/unit/projections/words/test_owners.py::test_a_cache_check_evicts_an_owner_after_a_memory_is_removed",
    "tests/unit/service/audit/test_feed_costs.py",
    "tests/unit/service/erasure/test_erasure.py::test_a_tenant_is_erased_in_steps",
    "tests/unit/service/events/test_busy_users.py",
    "tests/unit/workers/retention/test_eraser.py::test_one_range_is_proposed",
    "tests/unit/workers/retention/test_eraser.py::test_the_fact_budget",
    "tests/unit/workers/retention/test_eraser.py::test_at_most_twenty",
    "tests/unit/workers/retention/test_event_rules.py::test_a_session_needs_one_erasure",
    "tests/unit/audit/past/test_revoked_downloads.py::test_the_credential_is_looked_up_at_most_once",
    "tests/unit/audit/test_erased_meanwhile.py::test_an_audit_raises_unavailable_if_the_log_changes_during_every",
)
"""The tests that count reads, rounds or batches, by the start of their ids."""


@pytest.fixture
def run_with_small_limits(tmp_path):
    def run(*tests, keywords=""):
        plugin = ["-m", "pytest", "-p", "tests.support.small_limits"]
        skipped = [f"--deselect={test}" for test in NEED_REAL_LIMITS]
        options = ["-q", "--tb=short", "--maxfail=3", "-m", "not slow", f"--basetemp={tmp_path / 'run'}", *skipped]
        command = [sys.executable, *plugin, *options, "-k", keywords, *(f"tests/{test}" for test in tests)]
        result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        if result.returncode:
            advice = (
                f"Repeat a failed test with `python {' '.join(plugin)} TEST`. If it only counts reads or batches, add "
                "it to NEED_REAL_LIMITS. If a result is meant to depend on a limit, add the limit to EXCUSED in "
                "tests/support/small_limits/catalogue.py. Otherwise, the code is wrong at the end of a page or batch."
            )
            pytest.fail(f"{result.stdout}{result.stderr}\n{advice}", pytrace=False)

    return run


def test_guarantee_7_erasure_and_retention_work_across_pages(run_with_small_limits):
    run_with_small_limits(
        "unit/service/test_many_records.py",
        "unit/service/erasure",
        "unit/workers/retention",
        "unit/server/retention",
        "unit/projections/test_people.py",
        "unit/projections/test_retention_index.py",
        "unit/cli/test_people.py",
    )


def test_guarantee_5_the_feed_works_across_pages(run_with_small_limits):
    run_with_small_limits("unit/service/test_many_records.py", "unit/service/audit")


def test_guarantee_5_partitions_are_merged_across_pages(run_with_small_limits):
    run_with_small_limits("unit/projections/test_merging.py")


def test_guarantee_6_audits_work_across_pages(run_with_small_limits):
    run_with_small_limits("unit/audit")


def test_guarantee_5_queries_exports_and_backups_work_across_pages(run_with_small_limits):
    run_with_small_limits(
        "unit/projections/test_queries.py",
        "unit/projections/test_conversations.py",
        "unit/projections/test_projector.py",
        "unit/projections/test_retired.py",
        "unit/projections/words",
        "unit/service/events",
        "unit/service/memories",
        "unit/service/test_second_import.py",
        "unit/service/test_memories_and_conversations.py",
        "unit/client/test_exports.py",
        "unit/client/test_person_export.py",
        "unit/client/importer/test_importer.py",
        "unit/cli/test_backup.py",
        "unit/cli/test_restore.py",
    )


def test_guarantee_6_the_stores_and_a_repair_work_across_pages(run_with_small_limits):
    run_with_small_limits(
        "contract/test_store.py",
        "contract/test_store_redis.py",
        "contract/test_log.py",
        "contract/test_usage.py",
        "unit/folder/repair/test_repair_command.py",
        "unit/folder/test_views.py",
        "unit/projections/vectors/test_reindexing.py",
        keywords="not (kafka or secured or cluster or any_)",  # These start more servers, or play random histories.
    )


def test_the_laws_hold_across_pages(run_with_small_limits):
    run_with_small_limits("simulation/test_laws.py::test_each_example_story_violates_no_invariant")


def list_limits():
    for package in ("mnemolog", "producers", "projections", "workers"):
        for folder, _, files in os.walk(ROOT / package):
            for path in (Path(folder, name) for name in files if name.endswith(".py")):
                module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
                if may_have_limits(source := path.read_text("utf-8")):
                    yield from (name for name, _ in find_limits(module, ast.parse(source)))


def test_every_page_batch_or_byte_limit_is_shrunk_or_excused():
    limits = list(list_limits())
    unknown = [name for name in limits if not is_shrunk(name) and not is_excused(name)]
    assert not unknown, (
        f"Add {', '.join(unknown)} to tests/support/small_limits/catalogue.py. If the constant only divides work into "
        "pages or batches, add it to SHRUNK, and run this file. If it is a size, an estimate or a limit that callers "
        "see, add it to EXCUSED, under the reason that applies."
    )

    patterns = [*SHRUNK, *(pattern for patterns in EXCUSED.values() for pattern in patterns)]
    unused = [pattern for pattern in patterns if not any(re.fullmatch(pattern, name) for name in limits)]
    assert not unused, f"Remove {unused} from tests/support/small_limits/catalogue.py, because no constant matches."


def test_the_switch_reaches_imported_and_derived_limits():
    program = (
        "from tests.support import small_limits; small_limits.pytest_addoption();"
        "from mnemolog.service.audit import newest_first as module;"
        "print(module.READ_BYTES, module._BUFFER_BYTES, module._MAX_READ_RECORDS)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split() == ["900", "450", "4"]
