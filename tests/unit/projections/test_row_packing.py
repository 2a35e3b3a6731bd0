"""Redis filters rows by their bytes, so the fast encoder must produce identical output."""

import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mnemolog.projections.redis_store.packing import pack_row

pytestmark = pytest.mark.unit
SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()


@given(SCALARS | st.lists(SCALARS))
@example("".join(map(chr, [*range(0xD800), *range(0xE000, 0x20000)])))
def test_a_field_is_stored_as_the_standard_library_encodes_it(value):
    expected = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    assert pack_row("key", {"field": value}, {}).startswith(f'\n"field"\t{expected}\n\n'.encode())


def test_a_lone_surrogate_is_rejected():
    with pytest.raises(ValueError, match="surrogates not allowed"):
        pack_row("key", {"field": "\ud800"}, {})
