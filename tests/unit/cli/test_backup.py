"""`mnemolog backup`, `restore` and `erasures`: data erased after a backup is not restored."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from mnemolog.folder import backup, restore
from mnemolog.folder.working_folder import create_working_folder
from tests.support import sample_commands
from tests.support.command_line import Run, bring, cut_short, facts
from tests.support.folder_contents import decided, files_with, ids, of

pytestmark = pytest.mark.unit
SECRET = "the launch code of the red button is"


@pytest.fixture
def story(run: Run, data: Path, tmp_path: Path) -> dict[str, list[str]]:
    """Store two items of each kind and back up. Then erase one of each and add a new item."""
    for nth in ("0", "1"):
        bring(data, sample_commands.add_memory(f"{SECRET} memory {nth}"))
        bring(data, sample_commands.add_message(f"{SECRET} message {nth}"))
        bring(data, sample_commands.add_memory(f"{SECRET} of owner {nth}", agent=f"owned {nth}"))
    for _ in range(3):
        bring(data, sample_commands.create_space("u1", description=f"{SECRET} space"))
    decided(run)
    spaces = ids(data, "space")
    for space in [*spaces, spaces[0], spaces[0]]:
        bring(data, sample_commands.create_session(space, "u1"))
    decided(run)
    sessions = {record.headers["ce_subject"]: json.loads(record.value or b"")["body"] for record in of(data, "session")}
    for session, body in sessions.items():
        event = [sample_commands.event(f"{SECRET} event {nth}") for nth in range(4)]
        bring(data, sample_commands.append_events(body["space"], session, *event, user="u1"))
    bring(data, sample_commands.create_key("k-9"))
    run("clients", "create", "--tenant", "acme", "--id", "sb")
    run("clients", "create", "--tenant", "acme", "--id", "kept")
    assert run("backup", str(tmp_path / "backup")).code == 0
    memories, messages = ids(data, "memory"), ids(data, "group")
    within = [session for session, body in sessions.items() if body["space"] == spaces[0]]
    bring(data, sample_commands.delete_memory(memories[0]))
    bring(data, sample_commands.delete_message(messages[0]))
    bring(data, sample_commands.erase_owner(agent="owned 0"))
    bring(data, sample_commands.erase("session", within[0]))
    bring(data, sample_commands.delete_session(spaces[0], within[1], "u1"))
    bring(data, sample_commands.delete_event(spaces[0], within[2], 0, "u1"))
    bring(data, sample_commands.delete_event(spaces[0], within[2], 1, "u1"))
    bring(data, sample_commands.erase_range("session", within[2], "event/1"))
    bring(data, sample_commands.erase("space", spaces[1]))
    bring(data, sample_commands.delete_space(spaces[2], "u1"))
    bring(data, sample_commands.add_memory("said after the backup"))
    bring(data, sample_commands.revoke_key("k-9"))
    run("clients", "revoke", "sb")
    decided(run)
    return {"spaces": spaces, "sessions": within, "memories": memories, "messages": messages}


def test_guarantee_7_a_restore_does_not_bring_back_erased_hidden_or_revoked_data(
    run: Run, data: Path, tmp_path: Path, story: dict[str, list[str]]
) -> None:
    listed = tmp_path / "erasures.jsonl"
    assert run("erasures", "list", str(listed)).code == 0
    assert files_with(tmp_path / "backup", f"{SECRET} memory 0") == ["mnemolog.db"], "or the search would find nothing"
    assert SECRET not in listed.read_text()
    assert not any(name in listed.read_text() for name in ("owned", "u1", "bot", "ann", "sb"))
    new = tmp_path / "new"
    assert run("restore", str(tmp_path / "backup"), "--erasures", str(listed), where=new).code == 0
    assert "k-9" in run("keys", "list", where=tmp_path / "backup").out
    assert run("keys", "list", where=new).out == "none yet\n"
    gone = ("memory 0", "message 0", "of owner 0", "event 1")
    kept = ("memory 1", "message 1", "of owner 1", "event 0", "event 2", "space")
    assert [text for text in gone if text != "event 1" and files_with(new, f"{SECRET} {text}")] == []
    assert all(files_with(new, f"{SECRET} {text}") for text in kept)
    values = [(r.headers["stream"], r.headers["ce_subject"], r.headers["ce_type"]) for r in facts(new) if r.value]
    left = {(stream.rpartition("/")[2], subject) for stream, subject, kind in values if not kind.endswith(".erased.v1")}
    first, hidden, third = story["sessions"]
    assert not {stream for stream, _ in left} & {first, story["spaces"][1], story["memories"][0]}
    assert (third, "event/1") not in left
    assert {(third, "event/0"), (third, "event/2"), (hidden, hidden)} <= left
    for kind, subject in (
        ("session-deleted", hidden),
        ("event-deleted", "event/0"),
        ("space-deleted", story["spaces"][2]),
    ):
        assert any(kind in what and subject == about for _, about, what in values), kind
    clients = {client["id"] for client in json.loads(run("clients", "list", "--json", where=new).out)}
    assert "kept" in clients
    assert "sb" not in clients
    assert not files_with(new, "said after the backup")
    verified = run("audit", "verify", where=new)
    assert verified.code == 0, verified


def test_a_restored_folder_can_be_written_backed_up_and_restored_again(
    run: Run, data: Path, tmp_path: Path, story: dict[str, list[str]]
) -> None:
    del story
    listed = tmp_path / "erasures.jsonl"
    run("erasures", "list", str(listed))
    new, third, packed = tmp_path / "new", tmp_path / "third", tmp_path / "all.tar"
    run("restore", str(tmp_path / "backup"), "--erasures", str(listed), where=new)
    bring(new, sample_commands.add_memory("said in the restored one"))
    assert run("clients", "create", "--tenant", "acme", "--id", "sb", where=new).code == 0
    assert run("backup", str(packed), where=new).code == 0
    assert run("restore", str(packed), "--force", where=third).code == 0
    assert [r for r in facts(third) if r.value] == [r for r in facts(new) if r.value]
    later = tmp_path / "later.jsonl"
    assert run("erasures", "list", str(later), where=third).code == 0
    again = run("restore", str(tmp_path / "backup"), "--erasures", str(later), where=tmp_path / "fourth")
    assert again.code == 0, again
    assert not files_with(tmp_path / "fourth", f"{SECRET} memory 0")
    assert run("erasures", "apply", str(later), where=tmp_path / "fourth").out.startswith("0 restored items")


def test_guarantee_7_an_erasure_list_includes_owners_erased_before_the_backup(
    run: Run, data: Path, tmp_path: Path
) -> None:
    bring(data, sample_commands.add_memory("one"))
    bring(data, sample_commands.erase_owner())
    decided(run)
    backup, listed, new = str(tmp_path / "backup"), str(tmp_path / "list"), tmp_path / "new"
    assert run("backup", backup).code == 0
    assert run("erasures", "list", listed).code == 0
    restored = run("restore", backup, "--erasures", listed, where=new)
    assert restored.code == 0, restored
    assert run("erasures", "apply", listed, where=new).out.startswith("0 restored items")


def test_guarantee_7_a_restore_completes_an_erasure_that_was_pending_in_the_backup(
    run: Run, data: Path, tmp_path: Path
) -> None:
    """In the backup, the owner's name appears only in the fact that hid their data."""
    bring(data, sample_commands.add_memory("one", agent="a-name-to-be-forgotten"))
    bring(data, sample_commands.erase_owner(agent="a-name-to-be-forgotten"))
    cut_short(data)
    bring(data, sample_commands.erase_range("owner", *ids(data, "owner")))
    cut_short(data)
    backup, listed, new = tmp_path / "backup", str(tmp_path / "list"), tmp_path / "new"
    assert run("backup", str(backup)).code == 0
    assert files_with(backup, "a-name-to-be-forgotten") == ["mnemolog.db"]
    decided(run)
    assert run("erasures", "list", listed).code == 0
    assert run("restore", str(backup), "--erasures", listed, where=new).code == 0
    assert not files_with(new, "a-name-to-be-forgotten")


def test_guarantee_7_a_restore_without_a_newer_list_is_refused(run: Run, data: Path, tmp_path: Path) -> None:
    """The error says whether the list is missing, is the backup's own, is truncated, or belongs to another log."""
    bring(data, sample_commands.add_memory("one"))
    bring(data, sample_commands.add_memory("two"))
    decided(run)
    bring(data, sample_commands.delete_memory(ids(data, "memory")[0]))
    decided(run)
    backup, new = tmp_path / "backup", tmp_path / "new"
    run("backup", str(backup))
    assert "--force" in run("restore", str(backup), where=new).err
    own = str(backup / "erasures.jsonl")
    assert "lacks what was erased since" in run("restore", str(backup), "--erasures", own, where=new).err
    short, foreign = tmp_path / "short", tmp_path / "foreign"
    short.write_bytes(b"".join((backup / "erasures.jsonl").read_bytes().splitlines(keepends=True)[:-1]))
    assert "is truncated" in run("restore", str(backup), "--erasures", str(short), where=new).err
    assert "not a list" in run("restore", str(backup), "--erasures", str(backup / "manifest.json"), where=new).err
    run("clients", "create", "--tenant", "acme", where=tmp_path / "else")
    run("erasures", "list", str(foreign), where=tmp_path / "else")
    assert "another log" in run("restore", str(backup), "--erasures", str(foreign), where=new).err
    assert not new.exists()
    assert run("restore", str(backup), "--erasures", str(foreign), "--force", where=new).code == 0


def test_guarantee_9_a_damaged_backup_is_refused_and_existing_files_are_never_overwritten(
    run: Run, data: Path, tmp_path: Path
) -> None:
    bring(data, sample_commands.add_memory("one"))
    decided(run)
    backup, new = tmp_path / "backup", tmp_path / "new"
    assert run("backup", str(backup), where=tmp_path / "nothing").code == 1
    assert run("backup", str(backup)).code == 0
    assert "already exists" in run("backup", str(backup)).err
    assert "not empty" in run("restore", str(backup), "--force").err
    database = backup / "mnemolog.db"
    whole = database.read_bytes()
    database.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))
    assert "does not match its manifest" in run("restore", str(backup), "--force", where=new).err
    (backup / "manifest.json").unlink()
    assert "not a complete backup" in run("restore", str(backup), "--force", where=new).err
    assert [path.name for path in tmp_path.iterdir() if "new" in path.name] == []


def test_guarantee_7_an_interrupted_backup_or_restore_leaves_no_files(
    run: Run, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ctrl-C cleans up at once. After a kill, the next backup cleans up, but leaves running backups alone."""
    bring(data, sample_commands.add_memory(SECRET))
    decided(run)
    assert run("backup", str(tmp_path / "whole")).code == 0

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    there = sorted(path.name for path in tmp_path.iterdir())
    with monkeypatch.context() as patched:
        patched.setattr(backup, "digest_of", interrupt)
        patched.setattr(restore, "digest_of", interrupt)
        assert run("backup", str(tmp_path / "monday")).code == 130
        assert run("restore", str(tmp_path / "whole"), "--force", where=tmp_path / "new").code == 130
    assert sorted(path.name for path in tmp_path.iterdir()) == there

    shutil.copytree(tmp_path / "whole", tmp_path / ".mnemolog-working-0123456789abcdef")
    with create_working_folder(tmp_path / "at-work") as at_work:
        assert run("backup", str(tmp_path / "tuesday")).code == 0
        assert at_work.is_dir()
    assert sorted(path.name for path in tmp_path.iterdir()) == sorted([*there, "tuesday"])


def test_backup_and_restore_do_not_delete_files_next_to_their_target(run: Run, data: Path, tmp_path: Path) -> None:
    bring(data, sample_commands.add_memory("one"))
    decided(run)
    neighbours = ("monday.part", "other.part", ".new.restoring", ".mnemolog-working-mine")
    for name in neighbours:
        shutil.copytree(data, tmp_path / name)
    (tmp_path / "list.part").write_text("mine")
    assert run("backup", str(tmp_path / "monday")).code == 0
    assert run("erasures", "list", str(tmp_path / "list")).code == 0
    assert run("restore", str(tmp_path / "monday"), "--force", where=tmp_path / "new").code == 0
    assert all((tmp_path / name / "mnemolog.db").exists() for name in neighbours)
    assert (tmp_path / "list.part").read_text() == "mine"


@pytest.mark.parametrize("name", ["backup", "backup.tar"])
def test_guarantee_9_a_backup_is_flushed_to_disk_before_it_is_renamed(run, data, tmp_path, monkeypatch, name):
    bring(data, sample_commands.add_memory("likes tea"))
    decided(run)
    target, flushes = tmp_path / name, []
    monkeypatch.setattr(os, "fsync", lambda fd: flushes.append((os.fstat(fd).st_ino, target.exists())))
    assert run("backup", str(target)).code == 0
    files = list(target.iterdir()) if target.is_dir() else [target]
    assert {(file.stat().st_ino, False) for file in files} <= set(flushes)
