"""The metadata that a learned memory inherits from a message."""

import json

import pytest

from mnemolog.domain.chat import bookkeeping


@pytest.mark.parametrize(("excess", "keys"), [(0, ["note"]), (1, [])])
def test_a_key_is_copied_up_to_the_limit(excess, keys):
    text = "x" * (bookkeeping._COPIED_CHARACTERS - len(json.dumps(["note", ""])) + excess)
    assert list(bookkeeping.select_copied({"note": text}, [bookkeeping.ALL_KEYS])) == keys
