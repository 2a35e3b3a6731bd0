"""A nearly full disk does not crash the index or its process, because writes never reach the engine."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_edge_index import folder
from tests.support.edge_scrubbing import scrubbed
from tests.support.points import apply, found, identifier, point, reopened

pytestmark = pytest.mark.contract


def test_a_full_disk_blocks_writes_until_there_is_room_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes, erasures and scrubs wait, while searches still see the existing data."""
    made = reopened(tmp_path)
    apply(made, [point(1), point(2)])
    apply(made, gone=[identifier(1)], checkpoint=2)
    with monkeypatch.context() as full:
        full.setattr(folder, "_FREE_BYTES", 1 << 60)
        for change in (
            lambda: apply(made, [point(3)], checkpoint=3),
            lambda: apply(made, gone=[identifier(2)], checkpoint=3),
            lambda: scrubbed(made),
            lambda: reopened(tmp_path / "another"),
        ):
            with pytest.raises(Unavailable, match="MiB of free disk"):
                change()
        assert found(made) == {identifier(2): 0}
        assert asyncio.run(made.checkpoint(0)) == 2
    assert scrubbed(made)
    apply(made, [point(3)], checkpoint=3)
    assert found(made) == {identifier(2): 0, identifier(3): 0}
    asyncio.run(made.close())
