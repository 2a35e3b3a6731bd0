"""Tests for what every command and fact class must declare."""

import pytest

from mnemolog.domain.aggregates.person import ClosePerson, ErasePerson, HoldPerson
from mnemolog.domain.catalogue import COMMANDS, FACTS
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.records import is_erasure

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("attribute", ["DELETES", "ADDS", "OPENS"])
def test_every_command_declares_its_effects(attribute):
    assert [kind.__name__ for kind in COMMANDS.values() if attribute not in vars(kind)] == []


@pytest.mark.parametrize("kind", [HoldPerson, ErasePerson, ClosePerson])
def test_holds_and_erasures_of_people_need_no_free_space(kind):
    """A full deployment rejects every command that sets `ADDS`."""
    assert not kind.ADDS


def test_a_facts_type_shows_whether_it_is_an_erasure():
    assert {name for name in FACTS if is_erasure(name)} == {
        name for name, kind in FACTS.items() if issubclass(kind, Erased)
    }
