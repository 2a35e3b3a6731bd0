"""Backups, restores, rebuilds and copies of a log are complete or absent, wherever they are interrupted."""

import asyncio
import shutil
from contextlib import closing

import pytest

from mnemolog import Memory
from mnemolog.audit.transfer import copying
from mnemolog.audit.transfer.copying import PartitionedLog, import_facts, move
from mnemolog.audit.transfer.export import ExportManifest, export
from mnemolog.audit.verification.chain_walk import verify_extent
from mnemolog.domain.ports.audit import ignore_progress
from mnemolog.domain.ports.usage import UsageRecord, UsageScope
from mnemolog.domain.values.times import to_text
from mnemolog.folder import views
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log.sqlite.scrub import needs_rewrite
from tests.support import sample_commands
from tests.support.command_line import bring, cut_short
from tests.support.crashes.calls import each_crash
from tests.support.crashes.disk import read_files, record_flushes, record_kills, write_files
from tests.support.doubles.log import MemoryLog
from tests.support.files import find_files
from tests.support.given import NOON
from tests.support.simulation import invariants
from tests.support.town import Town

pytestmark = pytest.mark.unit

each_form = pytest.mark.parametrize("name", ["backup", "backup.tar"])


@pytest.fixture(autouse=True)
def _stored_data(data, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(data) as memory:
        memory.add("Ann has asthma.", user="ann")
        memory.add("Bob likes tea.", user="bob")
    shutil.rmtree(data / "vectors")  # The index is large and is never copied.


@pytest.fixture
def target(tmp_path):
    """Return an empty folder, in which the tested command creates its result."""
    return write_files(tmp_path / "target", {})


def select_files(files, name):
    return {path: content for path, content in files.items() if path.parts[0] == name}


def may_have_copies(folder):
    """Return whether rows were erased since the last rewrite. In a large file, split pages keep copies of them."""
    with closing(FolderFiles(folder).connection()) as database:
        return needs_rewrite(database)


def check_flushed(flushes, result):
    """Assert that a result's contents and file names would survive a power failure."""
    paths = list(result.iterdir()) if result.is_dir() else [result]
    assert [path.name for path in paths if flushes.read(path) != path.read_bytes()] == []
    assert result.name in flushes.folders.get(result.parent.stat().st_ino, ())
    if result.is_dir():
        assert flushes.folders.get(result.stat().st_ino) == {path.name for path in paths}


def check_all_or_nothing(states, name, repeat):
    """Expect the result to be whole or absent in each state. A repeated command must remove the abandoned copy."""
    finished = select_files(states[-1], name)
    assert finished
    assert all(select_files(files, name) in ({}, finished) for files in states)

    unfinished = [files for files in states if not select_files(files, name)]
    assert len(unfinished) > 3
    for files in unfinished[1::4] + unfinished[-1:]:
        folder = repeat(files)
        assert {path.parts[0] for path, content in read_files(folder).items() if len(content) > 100} == {name}


@each_form
def test_guarantee_9_a_killed_backup_is_either_complete_or_absent(run, target, name):
    with record_kills(target) as states:
        assert run("backup", str(target / name)).code == 0

    def repeat(files):
        assert run("backup", str(write_files(target, files) / name)).code == 0
        return target

    check_all_or_nothing(states, name, repeat)


@each_form
def test_guarantee_9_a_finished_backup_is_on_disk(run, target, name):
    with record_flushes(target) as flushes:
        assert run("backup", str(target / name)).code == 0
    check_flushed(flushes, target / name)


@pytest.fixture
def restore(run, tmp_path):
    """Return a function that restores a backup from before Ann's erasure into a folder."""
    backup, erasures = str(tmp_path / "backup.tar"), str(tmp_path / "erasures")
    for command in (("backup", backup), ("people", "erase", "ann"), ("erasures", "list", erasures)):
        assert run(*command).code == 0

    def restore_into(folder):
        result = run("restore", backup, "--erasures", erasures, where=folder)
        assert result.code == 0, result

    return restore_into


def test_guarantee_7_a_restore_that_is_killed_at_any_step_never_shows_erased_data(restore, target):
    with record_kills(target) as states:
        restore(target / "restored")
    assert not find_files(target, b"asthma")
    assert not may_have_copies(target / "restored")
    with Memory(target / "restored") as memory:
        assert [entry.text for entry in memory.list(user="bob")] == ["Bob likes tea."]

    def repeat(files):
        restore(write_files(target, files) / "restored")
        assert not find_files(target, b"asthma")
        return target

    check_all_or_nothing(states, "restored", repeat)


def test_guarantee_7_restoring_a_backup_of_a_killed_server_completes_its_erasures(run, data, tmp_path, target):
    """The killed server had erased a conversation without rewriting its file, and had only begun erasing a user."""
    bring(data, sample_commands.add_memory("zebrafinch", invoker="cy"))
    bring(data, sample_commands.add_message())
    bring(data, sample_commands.delete_conversation())
    bring(data, sample_commands.erase_person("cy"))
    cut_short(data)
    usage = FolderFiles(data).usage()
    search = UsageRecord("key", "acme", "client/a", "search", UsageScope("bot", "di"), NOON, NOON, 1, 1, ("goldcrest",))
    asyncio.run(usage.write([search]))
    asyncio.run(usage.close())
    assert may_have_copies(data)

    backup, erasures = tmp_path / "backup", str(tmp_path / "erasures")
    assert run("backup", str(backup)).code == 0
    assert not may_have_copies(write_files(tmp_path / "copy", read_files(backup)))

    assert run("erasures", "list", erasures).code == 0
    assert run("restore", str(backup), "--erasures", erasures, where=target / "restored").code == 0
    assert not find_files(target, b"zebrafinch", b"goldcrest")  # Erasure lists do not cover logged searches.


def test_guarantee_9_a_restored_folder_is_on_disk(restore, target):
    """An unflushed folder could be lost in a power failure, along with acknowledged writes."""
    with record_flushes(target) as flushes:
        restore(target / "restored")
    check_flushed(flushes, target / "restored")


def test_guarantee_6_a_folder_keeps_its_old_views_until_a_rebuild_is_complete(run, data, tmp_path, monkeypatch):
    monkeypatch.setattr(views, "_REBUILD_BATCH_SIZE", 1)

    def read_views(files):
        store = SqliteStore(FolderFiles(write_files(tmp_path / "copy", files)).connection)
        try:
            return invariants.dump(store), asyncio.run(store.checkpoint(0))
        finally:
            asyncio.run(store.close())

    intact = read_views(read_files(data))
    with closing(FolderFiles(data).connection()) as database:
        database.execute("UPDATE view_places SET score = 0")

    with record_kills(data) as states:
        asyncio.run(views.replace_views(FolderFiles(data)))
    damaged, *later = map(read_views, states)
    assert damaged != intact == later[-1]
    assert all(stored in (damaged, intact) for stored in later)


@pytest.mark.parametrize("way", ["move", "import"])
def test_guarantee_2_a_killed_log_copy_resumes_without_duplicating_facts(way, tmp_path, monkeypatch):
    monkeypatch.setattr(copying, "_BATCH_RECORDS", 5)
    source, folder = Town().log, write_files(tmp_path / "export", {})
    asyncio.run(export(source, 2, folder, ExportManifest(to_text(NOON), {})))
    heads = asyncio.run(verify_extent(source, 2, ignore_progress)).heads

    def copy_into(log):
        if way == "move":
            return move(PartitionedLog(source, 2), PartitionedLog(log, 4))
        return import_facts(log, 4, folder)

    for crash in each_crash((MemoryLog, "commit")):
        log = MemoryLog(lambda: NOON, partitions=4)
        with crash:
            asyncio.run(copy_into(log))
        asyncio.run(copy_into(log))
        assert asyncio.run(verify_extent(log, 4, ignore_progress)).heads == heads
