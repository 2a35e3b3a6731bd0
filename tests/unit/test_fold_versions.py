"""The result of folding facts must not change without a new version.

Stored views and snapshots with the current version are reused. After an unversioned change they would differ from their
log, and an audit would report healthy data as damaged.
"""

import json

import pytest

from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.codec import decode_fact
from tests.golden import make_folds
from tests.golden.make_folds import FOLDS, digest_fold, fold_state, fold_views, name_version, read_logs
from tests.support.view_operations import list_unreached_operations

pytestmark = pytest.mark.unit
RECORD = "run `python -m tests.golden.make_folds`"


@pytest.fixture(scope="module")
def logs():
    return read_logs()


def list_changed(fold, logs):
    recorded = json.loads(FOLDS.read_text()).get(name_version(fold), {})
    digests = digest_fold(fold, logs)
    assert digests.keys() == recorded.keys(), f"for a new version, {RECORD}"
    return [label for label in digests if digests[label] != recorded[label]]


def test_the_golden_logs_contain_every_type_of_fact(logs):
    assert {record.headers["ce_type"] for records in logs.values() for record in records} == FACTS.keys()


def test_guarantee_6_the_golden_logs_exercise_every_view_operation(logs):
    """The version and tenant isolation tests cover only the operations that these logs exercise."""
    facts = [decode_fact(record) for records in logs.values() for record in records]
    assert not list_unreached_operations(facts), "add a log that reaches these lines; see tests/golden/make_folds.py"


def test_guarantee_6_changing_the_views_requires_a_new_version(logs):
    assert not list_changed(fold_views, logs), f"raise VERSION in projections/views/__init__.py, and {RECORD}"


def test_changing_the_sequencer_state_requires_a_new_version(logs):
    assert not list_changed(fold_state, logs), f"raise VERSION in workers/sequencer/snapshot_sqlite.py, and {RECORD}"


def test_the_version_check_detects_the_view_change_between_0_6_0_and_0_7_0(logs, monkeypatch):
    """Up to 0.6.0, an erasure did not write the next message's number into its conversation's row."""
    project = make_folds.project

    def project_without_number(fact):
        return [op for op in project(fact) if "next" not in getattr(op, "fields", {})]

    monkeypatch.setattr(make_folds, "project", project_without_number)
    assert "story-0.7.0: message.erased.v1" in list_changed(fold_views, logs)
