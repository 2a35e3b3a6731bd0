"""Whatever a release defined in the client, the publishers and the integrations can still be imported."""

import json
import pkgutil
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.unit
RELEASED = json.loads((Path(__file__).parents[1] / "golden" / "released-names.json").read_bytes())


@pytest.mark.parametrize("module", RELEASED)
def test_a_released_name_stays(module):
    for name in RELEASED[module]:
        assert pkgutil.resolve_name(f"{module}:{name}") is not None


def test_a_logger_keeps_its_name_when_its_module_moves():
    """Operators filter and alert by these names."""
    root = Path(__file__).parents[2]
    sources = [path.read_text("utf-8") for path in (root / "mnemolog").rglob("*.py")]
    names = {name for source in sources for name in re.findall(r'getLogger\("([\w.]+)"\)', source)}
    assert set(json.loads((root / "tests" / "golden" / "released-loggers.json").read_bytes())) <= names
