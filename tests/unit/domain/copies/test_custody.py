"""Every kind of fact, and each of its fields, declares what a restore, an export and an erasure do with it."""

from __future__ import annotations

import pytest

from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.copies.custody import CUSTODY, OnErasure, OnRestore
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.schema import Payload

pytestmark = pytest.mark.unit
EVERY_FACT = pytest.mark.parametrize("kind", FACTS.values(), ids=FACTS)


@EVERY_FACT
def test_every_fact_type_and_field_has_a_custody_declaration(kind: type[Payload]) -> None:
    """When you add a fact or a field, declare how it is handled in `mnemolog/domain/copies/custody.py`."""
    assert kind in CUSTODY, f"declare in custody.py what restore, export and erasure do with {kind.__name__}"
    declared = [*CUSTODY[kind].personal.split(), *CUSTODY[kind].other.split()]
    assert sorted(declared) == sorted(kind.model_fields), "name each field in custody.py, as personal or other"


@EVERY_FACT
def test_a_fact_that_outlives_an_erasure_has_no_personal_field(kind: type[Payload]) -> None:
    """Facts that erase data are kept, and are reapplied after a restore."""
    custody = CUSTODY[kind]
    assert not (custody.erasure is OnErasure.KEEP and custody.personal)
    if issubclass(kind, Erased):
        assert (custody.erasure, custody.restore) == (OnErasure.KEEP, OnRestore.ERASE)
