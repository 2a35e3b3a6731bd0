"""Over a year of chat, no prompt contains withdrawn text, an uncorrected old statement or a duplicate line.

Unrelated answers survive every undo and erasure.
"""

import os

import pytest

from mnemolog import Memory
from tests.support import models
from tests.support.simulation.year import Year

pytestmark = pytest.mark.simulation
DAYS = int(os.environ.get("SIMULATION_DAYS", "100"))
"""The number of chat days in the long run. Each takes about a second."""


@pytest.mark.parametrize(("seed", "days"), [(0, 16), pytest.param(3, DAYS, marks=pytest.mark.slow)])
@pytest.mark.timeout(1_800)
def test_prompts_stay_clean_over_a_simulated_year_of_chat(tmp_path, monkeypatch, seed, days):
    with models.serving() as model:
        monkeypatch.setenv("MNEMOLOG_EXTRACT_URL", model.reset().url)
        monkeypatch.setenv("MNEMOLOG_EXTRACT_MODEL", "scripted")
        with Memory(tmp_path / "data", model="hashing") as memory:
            happened = Year(memory, seed, days).run()
    assert all(happened[event] for event in ("corrections", "echoes", "erased", "regenerated", "spared")), happened
