"""No row or index of the views mixes tenants, even if two tenants have the same names and ids.

`test_fold_versions.py` checks that the logs used here reach every index, so a new index is tried automatically.
"""

import json
from collections import defaultdict

import pytest

from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.view_ops import Move, Rank
from mnemolog.projections.projector import project
from tests.golden.make_folds import read_logs

pytestmark = pytest.mark.unit

READ_BY_WORKERS = {
    ("due", "due"),
    ("due", "due extract_memories"),
    ("due", "due soft_delete"),
    ("extractions", "extracting"),
    ("hidden", "hidden"),
    ("persons", "all"),
    ("policies", "all"),
    ("unlearned", "unlearned"),
}
"""The kind and the family of each index that lists the work of all tenants."""
READ_AT_LOGIN = {index for kind in ("client", "token", "key") for index in ((kind, "credential"), (f"{kind}s", "all"))}
"""The indexes of credentials, which are read before the tenant is known."""
TENANTS = ("acme", "acme/branch", "bolt")


def project_as(tenant, fact):
    return project(fact._replace(tenant=tenant, stream=tenant + fact.stream.removeprefix(fact.tenant)))


@pytest.fixture(scope="module")
def facts():
    return [decode_fact(record) for records in read_logs().values() for record in records]


def test_guarantee_8_tenants_share_no_row(facts):
    rows = [{op.key for fact in facts for op in project_as(tenant, fact)} for tenant in TENANTS]
    assert len(set.union(*rows)) == len(TENANTS) * len(rows[0])


def test_guarantee_8_tenants_share_only_the_indexes_that_no_tenant_can_list(facts):
    tenants_by_index = defaultdict(set)
    for fact in facts:
        for tenant in TENANTS:
            for op in project_as(tenant, fact):
                if isinstance(op, Rank):
                    tenants_by_index[op.into, op.family].add(tenant)
                elif isinstance(op, Move) and op.whole:
                    tenants_by_index[op.new, "moved"].add(tenant)

    shared = {
        (json.JSONDecoder().raw_decode(index)[0][0], family)
        for (index, family), tenants in tenants_by_index.items()
        if len(tenants) > 1
    }
    assert shared == READ_BY_WORKERS | READ_AT_LOGIN
