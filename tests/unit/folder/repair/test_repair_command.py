"""Errors from a damaged folder suggest `mnemolog repair`, which saves what it can."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import stat
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Unavailable
from mnemolog.domain.values.errors import Corrupt
from mnemolog.files import WINDOWS

pytestmark = pytest.mark.unit

PAGE = 4_096
NOTES = {f"Note {number}. " + "x" * 300 for number in range(30)}
SECRET = "Bob's diagnosis"


@pytest.fixture(scope="module")
def originals(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create the data folders `closed` and `killed`. In `killed`, the notes are still in the write-ahead log."""
    base = tmp_path_factory.mktemp("originals")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        patch.setenv("MNEMOLOG_GRACE_DAYS", "365")
        with Memory(base / "closed") as memory:
            secret = memory.add(SECRET, user="bob")
        with Memory(base / "closed") as memory, closing(sqlite3.connect(base / "closed/mnemolog.db")) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT count(*) FROM facts")  # keeps the write-ahead log from being checkpointed
            memory.delete(secret.id)
            for note in sorted(NOTES):
                memory.add(note, user="ann")
            memory.search("note", user="ann")
            shutil.copytree(base / "closed", base / "killed", ignore=shutil.ignore_patterns("channel", "vectors"))
    return base


@pytest.fixture(autouse=True)
def _folders(originals: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(originals, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


def read_files(folder: str) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def list_texts(folder: str) -> set[str]:
    with Memory(folder) as memory:
        return {entry.text for entry in memory.list()}


def execute(sql: str) -> list[object]:
    """Run SQL directly on the closed folder's database."""
    with closing(sqlite3.connect("closed/mnemolog.db", isolation_level=None)) as database:
        database.execute("PRAGMA secure_delete=ON")
        return database.execute(sql).fetchall()


def zero_pages(*marks: bytes) -> None:
    """Zero the pages of the closed folder that contain all of these byte strings."""
    content = Path("closed/mnemolog.db").read_bytes()
    pages = [content[start : start + PAGE] for start in range(0, len(content), PAGE)]
    damaged = [bytes(PAGE) if all(mark in page for mark in marks) else page for page in pages]
    assert damaged != pages
    Path("closed/mnemolog.db").write_bytes(b"".join(damaged))


@pytest.fixture
def repair(capsys: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Return a function that repairs a folder into `new`, checks the invariants, and returns the report."""

    def run(folder: str, *options: str) -> str:
        before = read_files(folder)
        capsys.readouterr()
        code = main(["repair", "new", "--data", folder, *options])
        report = capsys.readouterr().out
        assert "--json" in options or code == ("incomplete:" in report)
        assert read_files(folder) == before
        assert not any(SECRET.encode() in content for content in read_files("new").values())
        assert "Note" not in report
        assert main(["audit", "verify", "--data", "new"]) == 0
        return report

    return run


@pytest.mark.parametrize("folder", ["closed", "killed"])
def test_an_intact_folder_is_copied_with_its_key_and_settings(repair: Callable[..., str], folder: str) -> None:
    """In the killed folder, the erased text is still in a page that the write-ahead log replaces."""
    assert (SECRET.encode() in Path(folder, "mnemolog.db").read_bytes()) == (folder == "killed")
    assert "nothing is lost" in repair(folder)
    assert WINDOWS or stat.S_IMODE(Path("new").stat().st_mode) == 0o700
    for name in ("token.key", "settings.json"):
        assert Path("new", name).read_bytes() == Path(folder, name).read_bytes()
    with Memory("new") as memory:
        assert memory.search("Note 7.", user="ann")
        memory.add("It goes on.", user="ann")
    assert list_texts("new") == NOTES | {"It goes on."}
    assert sorted(path.name for path in Path().iterdir()) == ["closed", "killed", "new"]


def test_errors_suggest_a_repair_and_a_failed_rebuild_keeps_the_views(capsys: pytest.CaptureFixture[str]) -> None:
    zero_pages(b"Note 15.", b'"salt"')
    rows = execute("SELECT * FROM view_rows")
    for command in (
        "projections rebuild",
        "projections rebuild --accept",
        "audit export out",
        "erasures list out.jsonl",
        "backup out.tar",
        "audit verify",
    ):
        assert main([*command.split(), "--data", "closed"]) == 1
        assert "mnemolog repair" in capsys.readouterr().err
    assert execute("SELECT * FROM view_rows") == rows


def test_a_read_that_hits_a_damaged_page_suggests_a_repair(caplog: pytest.LogCaptureFixture) -> None:
    """One page belongs to the log and one to the views. Opening the folder reads neither."""
    with Memory("closed") as memory:
        early = memory.list()[0]
        memory.add_many([{"text": f"Later {number}"} for number in range(200)], user="ann")
    zero_pages(early.text.encode(), b'"salt"')
    zero_pages(early.text.encode(), b'"text_version"')
    with Memory("closed") as memory, pytest.raises(Unavailable, match="mnemolog repair"):
        memory.search("note", user="ann", as_of=early.created)
    with Memory("closed") as memory, pytest.raises(Unavailable, match="mnemolog repair"):
        memory.list()
    assert "Traceback" not in caplog.text


def test_a_rebuild_does_not_replace_intact_views_from_an_altered_log(capsys: pytest.CaptureFixture[str]) -> None:
    """The views may contain the last intact copy of the data."""
    execute("UPDATE facts SET value = CAST(replace(value, 'Note 15.', 'Nope 15.') AS BLOB)")
    assert main(["projections", "rebuild", "--data", "closed"]) == 1
    assert "mnemolog repair" in capsys.readouterr().err
    assert list_texts("closed") == NOTES


def test_an_upgrade_that_finds_damage_keeps_the_old_views(repair: Callable[..., str]) -> None:
    """The old views remain available for a repair."""
    execute("UPDATE view_meta SET value = '8' WHERE name = 'version'")
    execute("UPDATE commands SET value = NULL")
    zero_pages(b"Note 15.", b'"salt"')
    with pytest.raises(Corrupt, match="mnemolog repair"):
        Memory("closed")
    assert "recovered from the views" in repair("closed")
    assert list_texts("new") == NOTES


def test_a_corrupted_byte_is_detected_and_corrected(repair: Callable[..., str]) -> None:
    """No page looks damaged, but the fact does not continue its chain."""
    execute("UPDATE facts SET value = CAST(replace(value, 'Note 15.', 'Nope 15.') AS BLOB)")
    report = json.loads(repair("closed", "--json"))
    assert (report["replayed_facts"], report["streams"]) == (1, [])
    assert list_texts("new") == NOTES


@pytest.mark.parametrize("has_commands", [True, False])
@pytest.mark.parametrize("damaged", ['"paid":2555', '"paid":2555,"said":1', '"audit":null'])
def test_repair_keeps_the_retention_rules_by_event_type(
    repair: Callable[..., str], damaged: str, *, has_commands: bool
) -> None:
    """The damage is in all of the policy's facts, in its first, or in its last."""
    with Memory("closed") as memory:
        memory.set_retention(message_days=30, event_days={"paid": 2555, "said": 1})
        policy = memory.set_retention(event_days={"audit": None, "said": "default"})
    if not has_commands:
        execute("UPDATE commands SET value = NULL")
    execute(f"UPDATE facts SET value = CAST(replace(value, '{damaged}', '\"x\":0') AS BLOB)")  # noqa: S608 -- constants
    assert main(["audit", "verify", "--data", "closed"]) == 1

    repair("closed")
    with Memory("new") as memory:
        assert (memory.retention().message_days, memory.retention().event_days) == (30, policy.event_days)
        assert memory.set_retention(event_days={"paid": "default"}).event_days == {"audit": None}
        assert memory.retention().event_days == {"audit": None}


def test_repair_keeps_message_order_when_a_messages_command_is_gone(repair: Callable[..., str]) -> None:
    """An erasure clears the command that added "second".

    Because of the resulting gap, the chain cannot detect an incorrect replay.
    """
    with Memory("closed") as memory:
        talk = memory.conversation("trip", user="ann")
        _, _, erased = talk.add_many([{"role": "user", "text": text} for text in ("first", "second", "erased")])
        talk.add("user", "third")
        talk.add("user", "fourth")
        talk.delete_message(erased.id)
    execute("UPDATE facts SET value = x'00' WHERE instr(value, 'second') OR instr(value, 'third')")

    repair("closed")

    with Memory("new") as memory:
        messages = memory.conversation("trip", user="ann").messages()
    assert [(one.number, one.text) for one in messages] == [(0, "first"), (1, "second"), (3, "third"), (4, "fourth")]


def test_the_report_names_exactly_the_memories_that_are_gone(repair: Callable[..., str]) -> None:
    """Every page with one of the texts is damaged: in the facts, the commands and the views."""
    with Memory("closed") as memory:
        texts = {entry.id: entry.text for entry in memory.list()}
    zero_pages(b"Note 15.")
    lines = [line for line in repair("closed").splitlines() if line.startswith("lost: memory")]
    named = {text for identifier, text in texts.items() if any(identifier in line for line in lines)}
    assert named
    assert list_texts("new") == NOTES - named


@pytest.mark.parametrize("find", [bytes.find, bytes.rfind], ids=["in the commands", "in the views"])
def test_a_truncated_file_is_repaired_from_its_remaining_pages(
    repair: Callable[..., str], find: Callable[..., int]
) -> None:
    """SQLite refuses to open a truncated file."""
    database = Path("closed/mnemolog.db")
    size = find(database.read_bytes(), b"Note 25.")
    os.truncate(database, size)
    whole_pages = database.read_bytes()[: size - size % PAGE]
    repair("closed")
    assert list_texts("new") >= {note for note in NOTES if note.encode() in whole_pages} != set()


@pytest.mark.parametrize(
    "start", [0, 32 + 3 * (24 + PAGE), 32 + 3 * (24 + PAGE) + 100], ids=["header", "frame", "page"]
)
def test_damage_in_the_write_ahead_log_does_not_lose_later_commits(repair: Callable[..., str], start: int) -> None:
    """SQLite would drop all commits after the damage, including the erasure."""
    with Path("killed/mnemolog.db-wal").open("r+b") as log:
        log.seek(start)
        log.write(bytes(range(1, 33)))
    assert "mnemolog.db-wal" in repair("killed")
    assert list_texts("new") == NOTES


@pytest.mark.parametrize("name", ["token.key", "settings.json", "tenant.sha256", "usage-erasures", "sequencing.lock"])
def test_a_damaged_auxiliary_file_loses_no_memory(repair: Callable[..., str], name: str) -> None:
    Path("closed", name).write_bytes(b"\xff\x00noise")
    assert (f"lost: {name}" in repair("closed")) == (name in {"token.key", "settings.json", "tenant.sha256"})
    assert list_texts("new") == NOTES


def test_an_impossible_repair_is_refused_and_leaves_no_files(capsys: pytest.CaptureFixture[str]) -> None:

    def refuse(target: str, folder: str) -> str:
        assert main(["repair", target, "--data", folder]) == 1
        return capsys.readouterr().err

    with Memory("closed"):
        assert "is in use" in refuse("new", "closed")
    assert "already exists" in refuse("killed", "closed")
    assert "inside the damaged folder" in refuse("closed/new", "closed")
    assert "there is no mnemolog.db" in refuse("new", "nowhere")
    Path("closed/mnemolog.db").write_bytes(b"noise" * PAGE)
    assert "restore the data folder from a backup" in refuse("new", "closed")
    assert sorted(path.name for path in Path().iterdir()) == ["closed", "killed"]


def test_a_repair_fails_if_anything_is_lost(repair):
    assert main(["repair", "whole", "--data", "closed"]) == 0
    Path("closed/settings.json").write_text("{")

    assert repair("closed").splitlines()[-1] == "incomplete: the new folder lacks settings.json"
    assert main(["repair", "partial", "--data", "closed", "--json"]) == 1


def test_a_usage_log_that_is_lost_with_its_index_is_reported(repair):
    with Memory("closed", settings={"usage": "counts"}) as memory:
        memory.search("note", user="ann")
    assert execute("SELECT key FROM usage")

    roots = execute("SELECT rootpage FROM sqlite_master WHERE tbl_name = 'usage'")
    with Path("closed/mnemolog.db").open("r+b") as file:
        for (page,) in roots:
            file.seek((page - 1) * PAGE)
            file.write(bytes(PAGE))

    report = repair("closed")
    assert "nothing is lost" not in report
    assert report.endswith("incomplete: the new folder lacks an unknown number of usage records\n")


@pytest.mark.parametrize("has_commands", [True, False])
@pytest.mark.parametrize("damaged", ['"withdrawn":true', '"withdrawn":false', '"mark":"bad"'])
def test_repair_keeps_withdrawals_reversible(repair: Callable[..., str], damaged: str, *, has_commands: bool) -> None:
    """The damage is in the withdrawals, in the reinstatement, or in the events themselves."""
    with Memory("closed", actor="judge") as memory:
        session = memory.session("run", user="ann")
        first, _ = session.add_many([{"type": "scored", "body": {"mark": "bad"}}] * 2)
        mistake = memory.undo(writer="judge", until=first.stored).apply()
        undone = memory.undo(writer="judge").apply()
        memory.undo(of=mistake.id).apply()
    if not has_commands:
        execute("UPDATE commands SET value = NULL")
    execute(f"UPDATE facts SET value = CAST(replace(value, '{damaged}', '\"x\":0') AS BLOB)")  # noqa: S608 -- constants
    assert main(["audit", "verify", "--data", "closed"]) == 1

    repair("closed")
    with Memory("new") as memory:
        assert [event.sequence for event in memory.events()] == [0]
        memory.undo(of=undone.id).apply()
        assert [event.body for event in memory.events()] == [{"mark": "bad"}] * 2
