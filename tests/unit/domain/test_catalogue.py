"""Tests for the class attributes that every command must declare."""

import pytest

from mnemolog.domain.aggregates.person import ClosePerson, ErasePerson, HoldPerson
from mnemolog.domain.catalogue import COMMANDS

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("attribute", ["DELETES", "ADDS", "OPENS"])
def test_every_command_declares_its_effects(attribute):
    assert [kind.__name__ for kind in COMMANDS.values() if attribute not in vars(kind)] == []


@pytest.mark.parametrize("kind", [HoldPerson, ErasePerson, ClosePerson])
def test_holds_and_erasures_of_people_need_no_free_space(kind):
    """A full deployment rejects every command that sets `ADDS`."""
    assert not kind.ADDS
