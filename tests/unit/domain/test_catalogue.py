"""Tests for the class attributes that every command must declare."""

import pytest

from mnemolog.domain.catalogue import COMMANDS

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("attribute", ["DELETES", "ADDS", "OPENS"])
def test_every_command_declares_its_effects(attribute):
    assert [kind.__name__ for kind in COMMANDS.values() if attribute not in vars(kind)] == []
