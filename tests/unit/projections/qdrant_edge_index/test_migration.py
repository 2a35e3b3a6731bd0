"""The folders next to an in-process index, in which migrations build indexes for other models."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest
import qdrant_edge as engine

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_edge_index.dump import EdgeDump
from mnemolog.projections.qdrant_edge_index.folder import SHARD, Identity, identity_in, lock_folder
from mnemolog.projections.qdrant_edge_index.index import EdgeVectors
from mnemolog.projections.qdrant_edge_index.migration import (
    chown_to_folder_owner,
    drop_forgotten,
    list_pending_indexes,
    locate_other_index,
    mark_ready,
    take_over,
)

pytestmark = pytest.mark.unit


def made(folder: Path, model: str) -> Path:
    """Create an index for a model next to the active one."""
    place = locate_other_index(folder, Identity(model, 2))
    asyncio.run(EdgeVectors.open(place, model=model, dimension=2).close())
    return place


def test_a_migrated_index_is_adopted_even_if_the_model_path_has_changed(tmp_path: Path) -> None:
    """The migration and the server may refer to the model's folder by different paths."""
    folder = tmp_path / "vectors"
    mark_ready(made(folder, "models/e5@0123456789ab"))
    assert not take_over(folder, Identity("/srv/models/e5@ba9876543210", 2))
    assert take_over(folder, Identity("/srv/models/e5@0123456789ab", 2))
    assert identity_in(folder) == Identity("models/e5@0123456789ab", 2)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make files for another user")
def test_an_index_created_by_root_is_reassigned_to_the_folders_owner(tmp_path: Path) -> None:
    """Someone who migrates a service's folder with sudo need not know the service's user."""
    os.chown(tmp_path, 65_534, 65_533)
    index = made(tmp_path / "vectors", "e5@0123456789ab")
    chown_to_folder_owner(index)
    assert {(path.stat().st_uid, path.stat().st_gid) for path in (index, *index.rglob("*"))} == {(65_534, 65_533)}


def test_guarantee_7_a_migrated_index_that_is_never_adopted_is_removed(tmp_path: Path) -> None:
    """It is removed days after it was finished or started, unless it is in use. The active index is kept."""
    folder = tmp_path / "vectors"
    asyncio.run(EdgeVectors.open(folder, model="old@1", dimension=2).close())
    ready, begun, worked, fresh = (made(folder, f"{name}@1") for name in ("ready", "begun", "worked", "fresh"))
    mark_ready(ready)
    mark_ready(fresh)
    long_ago = (1_000_000_000.0, 1_000_000_000.0)
    for path in (folder, ready / "ready", begun, worked, fresh):
        os.utime(path, long_ago)
    with lock_folder(worked):
        drop_forgotten(folder)
        assert set(list_pending_indexes(folder)) == {worked, fresh}
    drop_forgotten(folder)
    assert list_pending_indexes(folder) == [fresh]
    assert identity_in(folder) == Identity("old@1", 2)


def test_an_index_that_an_older_version_serves_is_left_alone(tmp_path: Path) -> None:
    """An older version does not take our lock, so the engine's own lock must not be mistaken for damage."""
    folder = tmp_path / "vectors"
    asyncio.run(EdgeVectors.open(folder, model="old@1", dimension=2).close())
    older = engine.EdgeShard.load(str(folder / SHARD))
    with pytest.raises(Unavailable, match="open in another process"):
        EdgeVectors.open(folder, model="old@1", dimension=2)
    with pytest.raises(Unavailable, match="another process has"):
        EdgeDump(folder)
    older.flush()
    older.close()
    asyncio.run(EdgeVectors.open(folder, model="old@1", dimension=2).close())
