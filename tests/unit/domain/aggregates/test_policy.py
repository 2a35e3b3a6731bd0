"""How the sequencer handles a tenant's retention policy."""

from __future__ import annotations

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.policy import RetentionSet
from mnemolog.domain.aggregates.state import PolicyState
from mnemolog.domain.values.ids import slot_of
from tests.support.given import given
from tests.support.sample_commands import set_retention

pytestmark = pytest.mark.unit


def test_a_policy_update_keeps_omitted_fields_and_disables_null_fields() -> None:
    story = given(set_retention(message_days=30, memory_days=0), set_retention(usage_log_days=7))
    story.when(set_retention(message_days=None)).then(RetentionSet(message_days=None))
    (fact,) = story.facts
    assert (fact.stream, fact.subject, fact.slot, fact.version) == ("acme/policy", "policy", slot_of("acme"), 2)
    assert story.body("acme/policy") == PolicyState(None, 0, 7)


def test_guarantee_8_each_tenant_has_its_own_policy() -> None:
    story = given(set_retention(memory_days=1)).when(set_retention(memory_days=2), tenant="acme/sub")
    assert story.facts[0].version == 0
    assert story.body("acme/policy") == PolicyState(None, 1, None)


@pytest.mark.parametrize(
    "days", [{}, {"memory_days": -1}, {"memory_days": 1.5}, {"memory_days": "1"}, {"memory_days": True}]
)
def test_guarantee_10_retention_days_must_be_integers(days: dict[str, int]) -> None:
    with pytest.raises(ValidationError):
        set_retention(**days)
