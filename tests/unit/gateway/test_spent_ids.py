"""Spent ids are refused until they expire, at a constant cost per id."""

import pytest

from mnemolog.gateway.console.issuer_login import SpentIds

pytestmark = pytest.mark.unit


def test_adding_an_id_does_not_rescan_all_live_ids_each_time():
    spent = SpentIds()
    rebuilds = 0
    for number in range(10_100):
        ends = spent._ends
        spent.add(f"early-{number}", ends=10, now=0)
        rebuilds += spent._ends is not ends
    assert (rebuilds, "early-0" in spent) == (1, True)
    for number in range(10_000):
        spent.add(f"late-{number}", ends=30, now=20)
    assert ("early-0" in spent, "late-0" in spent) == (False, True)
