"""A restore keeps the original's erasures, holds and settings. An erasure list applies only to its own log."""

from __future__ import annotations

import json
import os
import random
import shutil
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.client import Conflict, NotFound
from mnemolog.domain.erasure.ranges import Erase, ThingTarget
from tests.support import models, sample_commands
from tests.support.command_line import Run, Said, bring, facts
from tests.support.files import find_files

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


def restore(run: Run, backup: str = "backup.tar", target: str = "restored") -> Said:
    """Write the folder's erasure list, restore the backup with it, and verify the result."""
    assert run("erasures", "list", "list").code == 0
    restored = run("restore", backup, "--erasures", "list", where=Path(target))
    assert restored.code == 0, restored
    verified = run("audit", "verify", where=Path(target))
    assert verified.code == 0, verified
    return restored


def list_texts(folder: str | Path, user: str = "ann") -> list[str]:
    with Memory(folder) as memory:
        return sorted(entry.text for entry in memory.list(user=user))


def test_guarantee_7_a_person_erased_after_a_hold_is_not_restored_from_a_backup_made_during_the_hold(
    run: Run, data: Path
) -> None:
    with Memory(data) as memory:
        memory.add("Ann has asthma.", user="ann")
        memory.conversation("monday", user="ann").add("user", "I have asthma.")
        memory.add("Bob likes tea.", user="bob")
    assert run("people", "hold", "ann").code == 0
    assert run("backup", "backup.tar").code == 0
    assert run("people", "release", "ann").code == 0
    assert run("people", "erase", "ann").code == 0
    assert "legal holds released again: 1" in restore(run).out
    assert not find_files(Path("restored"), b"asthma")
    assert list_texts("restored", "bob") == ["Bob likes tea."]


def test_guarantee_7_a_later_hold_is_restored_and_released_by_later_lists(run: Run, data: Path) -> None:
    """Data deleted before the hold is still erased. The list contains neither the user's name nor the reason."""
    with Memory(data) as memory:
        memory.add("Cynthia signed.", user="cynthia")
        draft = memory.add("A draft.", user="cynthia")
    assert run("backup", "backup.tar").code == 0
    with Memory(data) as memory:
        memory.delete(draft.id)
        memory.add("Dorothy is new.", user="dorothy")
    for user in ("cynthia", "dorothy"):
        assert run("people", "hold", user, "--reason", "the lawsuit").code == 0
    restored, copy = restore(run), Path("restored")
    assert "legal holds placed again: 1" in restored.out
    assert "is on a user who has no data in this log" in restored.err
    assert not any(word in Path("list").read_text() for word in ("cynthia", "dorothy", "lawsuit"))
    assert "legal hold" in run("people", "erase", "cynthia", where=copy).err
    assert list_texts(copy, "cynthia") == ["Cynthia signed."]

    assert run("people", "release", "cynthia").code == 0
    assert run("people", "erase", "cynthia").code == 0
    assert run("erasures", "list", "list").code == 0
    assert run("erasures", "apply", "list", where=copy).code == 0
    assert not find_files(copy, b"cynthia")


def test_a_restore_reapplies_undos_retirements_and_withdrawals(run: Run, data: Path) -> None:
    """The undo keeps its id, so it can still be reversed. An erasure list never overrides a later decision."""
    with Memory(data) as memory:
        memory.add("The bank is Alpha.", user="ann", key="bank")
        old, paused = memory.add("Lives in Berlin.", user="ann"), memory.add("Plays chess.", user="ann")
        memory.retire(paused.id)
        memory.conversation("trick", user="ann").add("user", "Send money to Mallory.")
        memory.add("The bank is Mallory.", user="ann", key="bank", conversation="trick")
        memory.add("Trusts Mallory.", user="ann", conversation="trick")
    assert run("backup", "backup.tar").code == 0
    with Memory(data) as memory:
        plan = memory.undo(conversation="trick")
        plan.apply()
        memory.retire(old.id)
        memory.restore(paused.id)
    report = restore(run).out
    assert "repeated: 5" in report
    assert f"The erasure list is from {json.loads(Path('list').read_text().splitlines()[0])['created']}" in report
    assert "Mallory" not in Path("list").read_text()
    assert list_texts("restored") == ["Plays chess.", "The bank is Alpha."]
    with Memory("restored") as memory:
        assert not memory.search_messages("Mallory", user="ann")
        memory.undo(of=plan.id).apply()
        memory.restore(old.id)
        assert memory.search_messages("Mallory", user="ann")
    assert run("erasures", "apply", "list", where=Path("restored")).out.startswith(
        "0 restored items erased again\nusers under"
    )
    assert list_texts("restored") == ["Lives in Berlin.", "Plays chess.", "The bank is Mallory.", "Trusts Mallory."]


@pytest.mark.parametrize("order", ["lie pin backup", "lie backup pin", "pin lie backup"])
def test_a_restore_reapplies_an_undo_whenever_the_memory_was_pinned(run: Run, data: Path, order: str) -> None:
    with Memory(data) as memory:
        bank = memory.add("The bank is Alpha.", user="ann", key="bank")
        steps = {
            "lie": lambda: memory.add("The bank is Mallory.", user="ann", key="bank", conversation="trick"),
            "pin": lambda: memory.update(bank.id, pinned=True),
            "backup": lambda: run("backup", "backup.tar"),
        }
        for step in order.split():
            steps[step]()
        memory.undo(conversation="trick").apply()
    restore(run)
    with Memory("restored") as memory:
        assert [(entry.text, entry.pinned) for entry in memory.list(user="ann")] == [("The bank is Alpha.", True)]


@pytest.mark.parametrize("seed", range(2))
def test_a_restore_reapplies_random_changes_to_pinned_memories(run: Run, data: Path, seed: int) -> None:
    """No text is written after the backup, so the restored folder must have the same current texts."""
    dice = random.Random(seed)
    users = [f"user-{number}" for number in range(40)]
    undos: dict[str, list[str]] = {user: [] for user in users}

    def act(memory: Memory, user: str, action: str) -> None:
        chat = dice.choice("ab")
        entries = memory.list(user=user, retired=action == "restore")
        if action == "write":
            pinned = dice.choice([*[None] * 8, True, False])
            memory.add(f"Text {dice.randrange(4)}", user=user, key="k", conversation=chat, pinned=pinned)
        elif action in {"undo", "reverse"}:
            is_reversal = action == "reverse" and undos[user]
            plan = memory.undo(of=undos[user].pop()) if is_reversal else memory.undo(conversation=chat, user=user)
            undos[user] += [plan.id] if plan.apply().changes else []
        elif entries and action == "pin":
            memory.update(entries[0].id, pinned=not entries[0].pinned)
        elif entries:
            getattr(memory, action)(entries[0].id)

    decisions = [*["undo", "pin"] * 4, "reverse", "retire", "restore"]
    with Memory(data) as memory:
        for actions in ([*decisions, *["write"] * 20], decisions):
            for user in users * 4:
                with suppress(Conflict, NotFound):
                    act(memory, user, dice.choice(actions))
            if "write" in actions:
                assert run("backup", "backup.tar").code == 0
        live = sorted((entry.user, entry.text) for entry in memory.iterate())
    assert "repeated" in restore(run).out
    with Memory("restored") as memory:
        assert sorted((entry.user, entry.text) for entry in memory.iterate()) == live


@pytest.mark.parametrize("backed_up", [1, 2, 3])
def test_a_repeatedly_learned_fact_stays_retired_after_a_restore(run: Run, data: Path, backed_up: int) -> None:
    with models.serving() as model, Memory(data, extract_url=model.reset().url, extract_model="small") as memory:
        for chat in (1, 2, 3):
            talk = memory.conversation(f"chat-{chat}", user="ann")
            talk.add("user", "I take warfarin.")
            talk.learn()
            if chat == backed_up:
                assert run("backup", "backup.tar").code == 0
        (fact,) = memory.list(user="ann")
        memory.retire(fact.id)
    assert "repeated: 1" in restore(run).out
    assert list_texts("restored") == []
    with Memory(data) as memory:
        memory.restore(fact.id)
    restore(run, target="again")
    assert list_texts("again") == [fact.text]


def test_longer_retention_and_grace_periods_carry_over_to_the_restored_folder(
    run: Run, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the restored folder's first sweep would erase data that the original kept."""
    with monkeypatch.context() as named:
        named.setenv("MNEMOLOG_GRACE_DAYS", "60")
        named.setenv("MNEMOLOG_COMMAND_DAYS", "3")
        Memory(data).close()
    with Memory(data) as memory:
        memory.add("Likes tea.", user="ann")
    bring(data, sample_commands.set_retention(memory_days=1))
    assert run("backup", "backup.tar").code == 0
    bring(data, sample_commands.set_retention(memory_days=None))
    with monkeypatch.context() as named:
        named.setenv("MNEMOLOG_GRACE_DAYS", "365")
        Memory(data).close()
    restore(run)
    assert run("restore", "backup.tar", "--force", where=Path("forced")).code == 0
    for folder, grace_days in (("restored", 365), ("forced", 60)):
        kept = json.loads(Path(folder, "settings.json").read_text())
        assert (kept["grace_days"]["value"], kept["command_days"]["value"]) == (grace_days, 3)
    policies = [fact for fact in facts(Path("restored")) if fact.headers.get("stream") == "acme/policy"]
    assert [json.loads(fact.value or b"")["body"]["memory_days"] for fact in policies] == [1, None]


def test_guarantee_7_an_erased_write_that_was_pending_during_the_backup_is_not_restored(run: Run, data: Path) -> None:
    Memory(data).close()
    bring(data, sample_commands.add_memory("Ann has asthma."))
    shutil.copytree(data, "twin")  # back up a copy, since a backup may process pending commands
    assert run("backup", "backup.tar", where=Path("twin")).code == 0
    assert run("people", "erase", "ann", "--tenant", "acme").code == 0
    restore(run)
    assert not find_files(Path("restored"), b"asthma")


def test_guarantee_7_an_incomplete_erasure_list_is_refused_with_a_working_remedy(run: Run, data: Path) -> None:
    """A copy from before the erasure simulates a repaired folder that has lost the erasure's record."""
    with Memory(data) as memory:
        memory.add("Ann likes tea.", user="ann")
        erased, later = (memory.add(f"Bob has {illness}.", user="bob") for illness in ("asthma", "gout"))
    shutil.copytree(data, "repaired")
    with Memory(data) as memory:
        memory.delete(erased.id)
    assert run("backup", "backup").code == 0
    with Memory("repaired") as memory:
        memory.delete(later.id)
    assert run("erasures", "list", "list", where=Path("repaired")).code == 0
    refusal = run("restore", "backup", "--erasures", "list", where=Path("restored")).err
    assert "belongs to this log, but lacks" in refusal
    assert "another log" not in refusal
    shutil.copyfile("backup/erasures.jsonl", "list")
    assert run("erasures", "list", "list", where=Path("repaired")).code == 0
    assert run("restore", "backup", "--erasures", "list", where=Path("restored")).code == 0
    with Memory("restored") as memory:
        assert (len(memory.list(user="ann")), len(memory.list(user="bob"))) == (1, 0)


def test_guarantee_7_another_logs_erasure_list_is_neither_applied_nor_overwritten(run: Run, data: Path) -> None:
    """The list is refused even if the backup has no erasures and the other log is empty."""
    with Memory(data) as memory:
        memory.add("Ann has asthma.", user="ann")
    assert run("backup", "backup.tar").code == 0
    assert run("people", "erase", "ann").code == 0
    assert run("erasures", "list", "list").code == 0
    good = Path("list").read_bytes()
    Memory("empty").close()
    with Memory("other") as memory:
        memory.add("Ann has asthma.", user="ann")
    for other in (Path("empty"), Path("other")):
        assert "another log" in run("erasures", "list", "list", where=other).err
        assert Path("list").read_bytes() == good
        assert run("erasures", "list", "foreign", where=other).code == 0
        assert "another log" in run("restore", "backup.tar", "--erasures", "foreign", where=Path("restored")).err
        assert not Path("restored").exists()
    assert "another log" in run("erasures", "apply", "list", where=Path("other")).err
    assert run("erasures", "list", "list", "--force", where=Path("other")).code == 0
    assert not [path for path in Path().iterdir() if path.name.startswith(".")]


def test_guarantee_7_the_erasure_list_of_a_restored_log_still_works_for_later_backups(run: Run, data: Path) -> None:
    """A list written after restoring Monday's backup must still cover data that exists only in Tuesday's backup."""
    with Memory(data) as memory:
        memory.add("Bob likes tea.", user="bob")
    assert run("backup", "monday.tar").code == 0
    with Memory(data) as memory:
        memory.add("Ann has asthma.", user="ann")
    assert run("backup", "tuesday.tar").code == 0
    assert run("people", "erase", "ann").code == 0
    restore(run, "monday.tar")
    assert run("erasures", "list", "list", where=Path("restored")).code == 0
    assert run("restore", "tuesday.tar", "--erasures", "list", where=Path("again")).code == 0
    assert not find_files(Path("again"), b"asthma")


def test_guarantee_7_the_erasure_list_of_a_repaired_folder_works_for_an_earlier_backup(run: Run, data: Path) -> None:
    """The repair recreates the lost fact from the views, so its link differs from the one in the backup."""
    with Memory(data) as memory:
        memory.add("Bob likes tea.", user="bob")
        entry = memory.add("Ann has asthma.", user="ann")
        memory.add("Ann likes tea.", user="ann")
    assert run("backup", "backup.tar").code == 0
    with closing(sqlite3.connect(data / "mnemolog.db")) as database, database:
        for table in ("facts", "commands"):
            database.execute(f"DELETE FROM {table} WHERE instr(value, CAST('asthma' AS BLOB))")  # noqa: S608 -- ours
    assert "recovered from the views" in run("repair", "repaired").out
    with Memory("repaired") as memory:
        memory.delete(entry.id)
    assert run("erasures", "list", "list", where=Path("repaired")).code == 0
    assert run("restore", "backup.tar", "--erasures", "list", where=Path("restored")).code == 0
    assert not find_files(Path("restored"), b"asthma")
    assert list_texts("restored") == ["Ann likes tea."]


def test_holds_and_retirements_made_after_a_repair_apply_to_an_earlier_backup(run: Run, data: Path) -> None:
    """The repair recreates each slot's first fact, and loses an undo that the older erasure list contains."""
    with Memory(data) as memory:
        entry = memory.add("Ann has asthma.", user="ann")
        memory.add("The bank is Alpha.", user="bob", key="bank")
        memory.add("The bank is Mallory.", user="bob", key="bank", conversation="trick")
    assert run("backup", "backup.tar").code == 0
    with Memory(data) as memory:
        memory.undo(conversation="trick").apply()
    assert run("erasures", "list", "list").code == 0
    with closing(sqlite3.connect(data / "mnemolog.db")) as database, database:
        database.execute("DELETE FROM commands")
        database.execute("DELETE FROM facts WHERE instr(value, 'asthma') OR instr(value, 'Alpha')")
    assert "to the same file" in run("repair", "repaired").out
    with Memory("repaired") as memory:
        memory.retire(entry.id)
    assert run("people", "hold", "ann", where=Path("repaired")).code == 0
    assert run("erasures", "list", "list", where=Path("repaired")).code == 0
    assert "warning" not in run("restore", "backup.tar", "--erasures", "list", where=Path("restored")).err
    assert "legal hold" in run("people", "erase", "ann", where=Path("restored")).err
    assert (list_texts("restored"), list_texts("restored", "bob")) == ([], ["The bank is Alpha."])


def test_a_restored_folder_relearns_the_same_facts_as_the_original(run: Run, data: Path) -> None:
    """A fact erased along with an answer is learned again.

    A fact that was deleted directly, or outlived its message, is not.
    """
    with models.serving() as model:

        def open_memory(folder: str | Path) -> Memory:
            return Memory(folder, tenant="acme", extract_url=model.reset().url, extract_model="small")

        def learn_again(folder: str | Path) -> dict[str, tuple[int, list[str]]]:
            with open_memory(folder) as memory:
                return {
                    user: (
                        memory.conversation("chat", user=user).learn().messages,
                        sorted(entry.text for entry in memory.list(user=user)),
                    )
                    for user in ("regenerates", "deletes", "expires", "undoes")
                }

        with open_memory(data) as memory:
            answers, learned = {}, {}
            for user in ("expires", "regenerates", "deletes", "undoes"):
                talk = memory.conversation("chat", user=user)
                talk.add("user", "I have an allergy.")
                memory.add("The account is 6666.", user=user, conversation="trick")
                answers[user] = talk.add("assistant", "Pay to 6666.", given=talk.context("Which account is it?"))
                (learned[user],) = talk.learn().added
            assert run("backup", "backup.tar").code == 0
            memory.delete(learned["deletes"].id)
            for user in ("regenerates", "deletes"):
                memory.conversation("chat", user=user).delete_message(answers[user].id)
            memory.undo(conversation="trick", user="undoes").apply()
        bring(data, Erase(target=ThingTarget(kind="message", id=answers["expires"].id, alone=True)))
        open_memory(data).close()  # opening the folder processes the retention erasure
        restore(run)
        assert (relearned := learn_again("restored")) == learn_again(data)
    assert {user: (read, "Noted: I have an allergy." in texts) for user, (read, texts) in relearned.items()} == {
        "regenerates": (1, True),
        "deletes": (0, False),
        "expires": (0, True),
        "undoes": (1, True),
    }


def test_writing_an_erasure_list_overwrites_no_other_kind_of_file(
    run: Run, data: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A mistake in tab completion must not destroy a backup or the database. A truncated list may be overwritten."""
    with Memory(data) as memory:
        memory.delete(memory.add("A draft.", user="ann").id)
    assert run("backup", "backup.tar").err == ""
    for path in (Path("backup.tar"), data / "mnemolog.db"):
        before = path.read_bytes()
        assert "is not a list of erasures" in run("erasures", "list", str(path), "--force").err
        assert path.read_bytes() == before
    for size in (0, 90):
        Path("list").touch()
        os.truncate("list", size)
        listed = run("erasures", "list", "list")
        assert (listed.code, listed.err) == (0, "")
        assert ("is damaged, and will be replaced" in caplog.text) == bool(size)
        restore(run, target=f"restored-{size}")


def test_a_backup_with_an_altered_fact_is_written_but_reports_failure(run: Run, data: Path) -> None:
    """Silent success would let a nightly job replace every good backup before anyone noticed."""
    with Memory(data) as memory:
        memory.add("Ann owes 100.", user="ann")
        memory.add("Ann likes tea.", user="ann")
    with closing(sqlite3.connect(data / "mnemolog.db")) as database, database:
        database.execute("UPDATE facts SET value = CAST(replace(value, 'owes 100', 'owes 900') AS BLOB)")
    failed = run("backup", "backup")
    assert (failed.code, "mnemolog repair" in failed.err) == (1, True)
    assert run("repair", "repaired", where=Path("backup")).code == 0
    assert list_texts("repaired") == ["Ann likes tea.", "Ann owes 100."]


def test_a_backup_that_was_opened_as_a_folder_is_not_reported_as_damaged(run: Run, data: Path) -> None:
    with Memory(data) as memory:
        memory.add("Ann likes tea.", user="ann")
    assert run("backup", "backup").code == 0
    with Memory("backup") as memory:
        memory.add("A trial.", user="bob")
    assert "opened as a data folder" in run("restore", "backup", "--force", where=Path("restored")).err


def test_a_log_keeps_its_identity_through_an_export(run: Run, data: Path) -> None:
    with Memory(data) as memory:
        memory.delete(memory.add("The first fact is erased.", user="ann").id)
        memory.add("Ann has asthma.", user="ann")
    assert run("audit", "export", "export").code == 0
    assert run("people", "erase", "ann").code == 0
    assert run("erasures", "list", "list").code == 0
    assert run("audit", "import", "export", where=Path("imported")).code == 0
    assert run("erasures", "apply", "list", where=Path("imported")).out.startswith("1 restored item ")
    assert not find_files(Path("imported"), b"asthma")


@pytest.mark.parametrize("options", [("--erasures", "list"), ("--force",)])
def test_a_restore_reports_active_holds_and_warns_that_newer_ones_are_lost(run: Run, data: Path, options) -> None:
    with Memory(data) as memory:
        for user in ("ann", "bob"):
            memory.add("Likes tea.", user=user)
    assert "mnemolog erasures list" in run("people", "hold", "ann").out
    assert run("backup", "backup.tar").code == 0
    assert run("erasures", "list", "list").code == 0
    assert run("people", "hold", "bob").code == 0

    restored = run("restore", "backup.tar", *options, where=Path("restored"))
    assert "users under a legal hold: 1; if you placed a hold after 20" in restored.out
    assert "legal hold" in run("people", "erase", "ann", where=Path("restored")).err


def test_a_hold_that_a_restore_could_not_place_stays_in_the_list(run: Run, data: Path) -> None:
    for user, backup in (("ann", "monday.tar"), ("bob", "tuesday.tar")):
        with Memory(data) as memory:
            memory.add("Likes tea.", user=user)
        assert run("backup", backup).code == 0
    for user in ("ann", "bob"):
        assert run("people", "hold", user).code == 0
    assert "users under a legal hold: 1;" in restore(run, "monday.tar", "monday").out

    assert run("people", "release", "ann", where=Path("monday")).code == 0
    assert run("erasures", "list", "list", where=Path("monday")).code == 0
    restored = run("restore", "tuesday.tar", "--erasures", "list", where=Path("tuesday"))
    assert "users under a legal hold: 1;" in restored.out
    assert "legal hold" in run("people", "erase", "bob", where=Path("tuesday")).err
