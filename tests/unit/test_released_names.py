"""Whatever a release defined in the client, the publishers and the integrations can still be imported."""

import json
import pkgutil
from pathlib import Path

import pytest

pytestmark = pytest.mark.unit
RELEASED = json.loads((Path(__file__).parents[1] / "golden" / "released-names.json").read_bytes())


@pytest.mark.parametrize("module", RELEASED)
def test_a_released_name_stays(module):
    for name in RELEASED[module]:
        assert pkgutil.resolve_name(f"{module}:{name}") is not None
