"""Data that is hidden but not yet purged, as reported by metrics and the command line."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import pytest
from prometheus_client import generate_latest

from mnemolog.domain.values.times import SECOND
from mnemolog.monitoring.metrics import Metrics
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.server.retention import unpurged
from mnemolog.server.retention.unpurged import NotPurged, WaitingPlace
from tests.support import sample_commands
from tests.support.command_line import Run, bring, made
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


def told(place: WaitingPlace) -> NotPurged:

    async def asked() -> NotPurged:
        return await place()

    return asyncio.run(asked())


def test_hidden_entities_are_counted_with_the_age_of_the_oldest() -> None:
    line = Pipeline(4)
    asked = unpurged.make_hidden_check(StoreRetentionIndex(line.store, 4), lambda: line.now)
    assert told(asked) == NotPurged("hidden", 0, None)
    spaces = [line.say(sample_commands.create_space(f"u{n}")) for n in range(4)]
    line.say(sample_commands.delete_space(spaces[0], "u0"))
    since = line.now
    line.say(sample_commands.delete_space(spaces[1], "u1"))
    line.project()
    assert told(asked) == NotPurged("hidden", 2, since)


def test_unpurged_data_appears_in_the_metrics_by_place() -> None:
    metrics = Metrics()

    async def waits() -> NotPurged:
        return NotPurged("redis files", 1, 3 * SECOND)

    async def nothing() -> NotPurged:
        return NotPurged("hidden", 0, None)

    asyncio.run(unpurged.update_metrics(metrics, [waits, nothing], lambda: 10 * SECOND))
    page = generate_latest(metrics.registry).decode()
    assert 'mnemolog_erased_not_gone{place="redis files"} 1.0' in page
    assert 'mnemolog_erased_not_gone_seconds{place="redis files"} 7.0' in page
    assert 'mnemolog_erased_not_gone_seconds{place="hidden"} 0.0' in page


def test_erased_data_left_in_the_vector_write_ahead_log_is_reported(tmp_path: Path) -> None:
    """The reported age comes from the marker file next to the log."""
    asked = unpurged.make_vectors_check(tmp_path)
    assert told(asked) == NotPurged("vectors", 0, None)
    (tmp_path / "shard").mkdir()
    (tmp_path / "shard" / "soiled").touch()
    found = told(asked)
    assert (found.amount, found.since is not None) == (1, True)


def test_retention_status_lists_hidden_data_and_where_erased_data_remains(data: Path, run: Run) -> None:
    bring(data, sample_commands.create_space("u1", deduplication_key="k"))
    made(run("tokens", "create", "--tenant", "acme", "--user", "u1", "--json"))
    assert run("retention", "status").out == "no hidden data is awaiting erasure\n"
    (data / "vectors" / "shard").mkdir(parents=True)
    (data / "vectors" / "shard" / "soiled").touch()
    said = run("retention", "status", "--log")
    assert said.code == 0
    assert "vectors: 1 index whose own log may contain erased vectors" in said.out
    assert "commands: 2 commands that may contain erased data" in said.out
    rows = json.loads(run("retention", "status", "--json").out)
    assert [(row["tenant"], row["kind"], row["count"]) for row in rows] == [(None, "vectors", 1)]


def test_unpurged_data_is_counted_while_the_engine_removes_a_folder(tmp_path, monkeypatch):
    wal, scandir = tmp_path / "qdrant" / "wal", os.scandir
    wal.mkdir(parents=True)
    (tmp_path / "soiled").touch()

    def remove_first(path):
        if Path(path) == wal and wal.exists():
            wal.rmdir()
        return scandir(path)

    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", remove_first)
        assert told(unpurged.make_vectors_check(tmp_path)).amount == 1
    assert not wal.exists()
