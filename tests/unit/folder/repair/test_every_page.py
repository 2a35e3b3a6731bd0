"""Damage each kind of database page in turn, and check that `repair` recovers the same state."""

from __future__ import annotations

import asyncio
import json
import random
import shutil
import sqlite3
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mnemolog.cli.main import main
from mnemolog.domain.codec import Envelope, decode_fact, encode_command
from mnemolog.domain.ports.audit import ignore_progress
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.given_packing import unpack_row
from mnemolog.domain.values.records import CONTROL_KEY, CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.folder.repair.folder import RepairReport, repair_folder
from mnemolog.folder.views import replace_views
from mnemolog.projections.views import keys
from mnemolog.server.data_folder import FolderFiles
from mnemolog.settings.settings import Settings
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support import sample_commands
from tests.support.simulation.clients import Clients

pytestmark = pytest.mark.unit

PAGE = 4_096
STATE = (
    *("id", "agent", "invoker", "user", "content", "metadata", "key", "retired", "successor", "expires", "pinned"),
    *("group", "role", "number", "withdrawn", "piece", "learned", "body", "type", "emitter", "description"),
    *("participants", "space", "lifecycle_strategies", "below", "what", "message_days", "memory_days", "total"),
    "event_days",
)
"""The row fields that a recovered record must have. Versions and change times may differ."""


async def write_history(path: Path, seed: int, rounds: int, *, keep_commands: bool) -> None:
    """Fill a folder with simulated client traffic and a text that needs overflow pages."""
    folder, clients = FolderFiles(path), Clients(random.Random(seed), may_be_late=True)
    log, snapshot = folder.log(), folder.connection()
    sequencer = SequencerLoop(log, lambda: SqliteSnapshot(snapshot, Rules()), Rules())
    await sequencer.start()

    async def decide(commands: list[CommandRecord]) -> None:
        await log.append(0, commands)
        while (transaction := await sequencer.step()) is not None:
            for record in transaction.facts:
                clients.learn(decode_fact(record))

    for _ in range(rounds):
        await decide([said.record for said in clients.speak()])
    for number, command in enumerate([sample_commands.add_memory("long " * 3_000), sample_commands.hold_person()]):
        slot = slot_of_command("acme", f"last {number}", command) or 0
        await decide([encode_command(Envelope(f"last {number}", "acme", "client/x", slot, bytes(32), command))])
    sequencer.save()
    if not keep_commands:
        snapshot.execute("UPDATE commands SET value = NULL")
    snapshot.close()
    await log.close()
    await replace_views(folder)


def query(folder: Path, sql: str) -> list[Any]:
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        return database.execute(sql).fetchall()


def read_facts(folder: Path) -> dict[str, tuple[bytes, bytes]]:
    rows = query(folder, "SELECT key, headers, value FROM facts WHERE value IS NOT NULL")
    return {key: (headers, value) for key, headers, value in rows if key != CONTROL_KEY}


def read_state(folder: Path) -> dict[str, dict[str, Any]]:
    """Return all rows that are visible to readers."""
    rows = {key: json.loads(unpack_row(fields)) for key, fields in query(folder, "SELECT key, fields FROM view_rows")}
    return {
        key: {name: row[name] for name in STATE if row.get(name)}
        for key, row in rows.items()
        if key.split("/")[-2] not in {"hidden", "trace", "erasure"}
        and (key.split("/")[-2] != "event" or (keys.stream_of(key) in rows and not row.get("deleted")))
    }


def list_pages(folder: Path) -> dict[tuple[str, str], list[int]]:
    """Return the pages of each table and type."""
    pages = defaultdict(list)
    try:
        for table, kind, number in query(folder, "SELECT name, pagetype, pageno FROM dbstat"):
            pages[table, kind].append(number)
    except sqlite3.OperationalError:
        pytest.skip("this SQLite was built without the table dbstat")
    return pages


def repair_damaged_copy(original: Path, damage: dict[int, bytes]) -> tuple[Path, RepairReport]:
    """Damage a copy and repair it. The copy must stay unchanged, and the result must verify."""
    damaged, repaired = original.with_name("damaged"), original.with_name("repaired")
    for folder in (damaged, repaired):
        shutil.rmtree(folder, ignore_errors=True)
    damaged.mkdir()
    content = bytearray((original / "mnemolog.db").read_bytes())
    for start, replacement in damage.items():
        content[start : start + len(replacement)] = replacement
    (damaged / "mnemolog.db").write_bytes(content)
    report = repair_folder(Settings(data=damaged), repaired, ignore_progress)
    assert {file.name: file.read_bytes() for file in damaged.iterdir()} == {"mnemolog.db": content}
    return repaired, report


def overwrite_pages(dice: random.Random, *numbers: int) -> dict[int, bytes]:
    """Return pages of zeros or noise, like bad sectors."""
    return {(number - 1) * PAGE: dice.choice([bytes(PAGE), dice.randbytes(PAGE)]) for number in numbers}


def check_losses_are_named(original: Path, repaired: Path, report: RepairReport) -> set[str]:
    """Assert that only the streams listed in the report have lost facts, and return those streams."""
    named, after = {loss.stream for loss in report.streams}, read_facts(repaired)
    for key, (headers, value) in read_facts(original).items():
        if key.rpartition("@")[0] not in named:
            assert after[key][1] == value
            assert named or after[key][0] == headers  # a lost erasure can shift a replayed fact's ordinal
    return named


def check_state_is_back(original: Path, repaired: Path) -> None:
    """Assert that the state is unchanged, except for lost credentials, which cannot be rebuilt from their rows."""
    before, after = read_state(original), read_state(repaired)
    lost_credentials = {key for key in before.keys() - after.keys() if key.split("/")[-2] in {"client", "token"}}
    assert {key: row for key, row in before.items() if key not in lost_credentials} == after
    assert main(["audit", "verify", "--data", str(repaired)]) == 0


SEEDS = [3]
"""This seed produces plenty of learning, undos and erasures. Add seeds for more coverage."""
ROUNDS = 120


@pytest.mark.parametrize("seed", SEEDS)
def test_damage_outside_the_facts_table_loses_nothing(tmp_path: Path, seed: int) -> None:
    """Damages the schema, the inner pages of every tree, and a leaf of every other table and index."""
    original, dice = tmp_path / "original", random.Random(seed)
    asyncio.run(write_history(original, seed, ROUNDS // 2, keep_commands=False))
    for (table, kind), pages in list_pages(original).items():
        if table != "facts" or kind == "internal":
            page = dice.choice(pages)
            repaired, report = repair_damaged_copy(original, overwrite_pages(dice, page))
            assert (report.streams, report.unnamed_facts, report.end_unknown) == ([], 0, False), (table, kind)
            assert read_facts(repaired) == read_facts(original), (table, kind)
            assert kind == "overflow" or page in report.damaged_pages


@pytest.mark.parametrize("keep_commands", [True, False], ids=["commands kept", "commands expired"])
@pytest.mark.parametrize("seed", SEEDS)
def test_repair_recovers_the_state_after_losing_any_page_of_facts(
    tmp_path: Path, seed: int, *, keep_commands: bool
) -> None:
    """Facts are rebuilt exactly from their commands, or else recovered from the views."""
    original, dice, replayed = tmp_path / "original", random.Random(seed), 0
    asyncio.run(write_history(original, seed, ROUNDS, keep_commands=keep_commands))
    pages = list_pages(original)
    for page in [*pages["facts", "leaf"], *pages["facts", "overflow"]]:
        repaired, report = repair_damaged_copy(original, overwrite_pages(dice, page))
        named = check_losses_are_named(original, repaired, report)
        assert named or report.replayed_facts, page
        check_state_is_back(original, repaired)
        replayed += report.replayed_facts
    assert bool(replayed) == keep_commands


@pytest.mark.parametrize("seed", SEEDS)
def test_facts_lost_together_with_their_index_are_recovered_from_the_views(tmp_path: Path, seed: int) -> None:
    """With the index lost too, the log cannot show that a stream had a later fact, such as its deletion."""
    original, dice = tmp_path / "original", random.Random(seed)
    asyncio.run(write_history(original, seed, ROUNDS, keep_commands=False))
    pages = list_pages(original)
    for page in pages["facts", "leaf"][-4:]:
        repaired, report = repair_damaged_copy(original, overwrite_pages(dice, page, *pages["facts_key", "leaf"]))
        assert report.end_unknown
        check_state_is_back(original, repaired)


@pytest.mark.parametrize("seed", SEEDS)
def test_after_widespread_damage_the_report_lists_what_differs(tmp_path: Path, seed: int) -> None:
    """A tenth of all pages is lost, so the log, index and views are damaged at once."""
    original, dice = tmp_path / "original", random.Random(seed)
    asyncio.run(write_history(original, seed, ROUNDS, keep_commands=bool(seed % 2)))
    count = (original / "mnemolog.db").stat().st_size // PAGE
    for _ in range(8):
        damage = overwrite_pages(dice, *dice.sample(range(1, count + 1), count // 10))
        repaired, report = repair_damaged_copy(original, damage)
        assert main(["audit", "verify", "--data", str(repaired)]) == 0
        if not report.end_unknown:
            check_losses_are_named(original, repaired, report)
