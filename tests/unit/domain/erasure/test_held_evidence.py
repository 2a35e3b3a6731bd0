"""While anyone in a tenant is under a legal hold, the deletion of a shared memory is noticed."""

import pytest

from mnemolog.domain.aggregates.person import list_hold_slots
from mnemolog.domain.erasure.hold import endangers_evidence
from mnemolog.domain.sharing import SHARED
from tests.support import sample_commands as commands
from tests.support.given import given

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("holder", "invoker", "change", "endangers"),
    [
        ("acme", SHARED, commands.delete_memory, True),
        ("acme", SHARED, lambda _: commands.erase_owner(invoker=SHARED), True),
        ("acme", SHARED, commands.retire_memory, False),
        ("acme", "bob", commands.delete_memory, False),
        ("bolt", SHARED, commands.delete_memory, False),
        (None, SHARED, commands.delete_memory, False),
    ],
)
def test_guarantee_7_only_deleting_shared_data_during_a_hold_in_its_tenant_endangers_evidence(
    holder, invoker, change, endangers
):
    before, after = (given(commands.add_memory(invoker=invoker)) for _ in range(2))
    if holder:
        assert before.when(commands.hold_person(slot=list_hold_slots("acme", 1)[0]), tenant=holder).facts
    command = change(after.id("memory"))
    facts = after.when(command).facts
    assert endangers_evidence(before.state, command, facts, 0, 1) == endangers
