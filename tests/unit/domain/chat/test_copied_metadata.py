"""The metadata that a learned memory inherits from a message."""

import json

import pytest

from mnemolog.domain.chat import bookkeeping
from mnemolog.domain.values.extra_keys import UNCOPIED


@pytest.mark.parametrize(("excess", "keys"), [(0, ["note"]), (1, [UNCOPIED])])
def test_a_key_is_copied_up_to_the_limit(excess, keys):
    text = "x" * (100 - len(json.dumps(["note", ""])) + excess)
    assert list(bookkeeping.fit_copied({"note": text}, [bookkeeping.ALL_KEYS], 100)) == keys
