"""Publishers in other languages compute a command's id with their own library for UUIDs."""

import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.values.ids import command_id, length_prefixed

pytestmark = pytest.mark.unit


@given(st.tuples(st.text(), st.text(), st.text()))
def test_a_command_id_is_a_standard_uuid5(parts):
    namespace = uuid.uuid5(uuid.NAMESPACE_URL, "mnemolog/command")
    assert command_id(*parts) == str(uuid.uuid5(namespace, length_prefixed(parts).hex()))


def test_guarantee_8_a_key_gives_each_tenant_and_each_caller_its_own_command_id():
    """Otherwise a caller could detect another caller's key through a conflict, or receive their response."""
    senders = [("acme", "client/a"), ("bolt", "client/a"), ("acme", "client/b"), ("acmeclient", "/a")]
    assert len({command_id(tenant, caller, "key") for tenant, caller in senders}) == len(senders)
