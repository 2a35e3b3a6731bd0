"""`mnemolog audit export` and `import` on data folders."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from mnemolog import SHARED
from mnemolog.audit import verifier
from mnemolog.cli.audit.moved_settings import require_source_settings
from mnemolog.cli.operator.deployment import deployment
from mnemolog.settings.kept import keep_settings, read_kept
from mnemolog.settings.settings import BadConfiguration, Settings
from tests.support.command_line import Run, bring, facts
from tests.support.sample_commands import add_memory, delete_memory

pytestmark = pytest.mark.unit


@pytest.fixture
def memory(run: Run, data: Path) -> str:
    """Store a memory, an erased memory and another owner's memory. Return the id of the first."""
    bring(data, add_memory("kept"))
    bring(data, add_memory("a secret"))
    bring(data, add_memory("bob's", invoker="bob"))
    run("clients", "create", "--tenant", "acme", "--id", "sb")
    first, second = [record.headers["ce_subject"] for record in facts(data)[:2]]
    bring(data, delete_memory(second))
    run("clients", "revoke", "sb")
    return first


def test_an_export_is_imported_into_a_new_folder_that_verifies(
    run: Run, data: Path, tmp_path: Path, memory: str
) -> None:
    assert run("audit", "export", str(tmp_path / "out")).out == f"5 facts in {tmp_path / 'out'}\n"
    assert "a secret" not in (tmp_path / "out" / "facts.jsonl").read_text()
    new = tmp_path / "new"
    assert run("audit", "import", str(tmp_path / "out"), where=new).out.startswith("5 facts imported")
    assert run("clients", "create", "--tenant", "acme", "--id", "sb", where=new).code == 0
    assert run("audit", "verify", where=new).code == 0
    assert run("audit", "show", memory, where=new) == run("audit", "show", memory)
    assert facts(new)[0] == facts(data)[0]
    refused = run("audit", "import", str(tmp_path / "out"), where=data)
    assert (refused.code, "not empty" in refused.err) == (1, True)
    assert run("audit", "export", str(tmp_path / "out")).code == 1, "it holds an export already"


def test_an_export_can_be_filtered_by_owner_stream_and_time(run: Run, tmp_path: Path, memory: str) -> None:
    whose = ("--tenant", "acme", "--agent", "bot", "--user", "ann")
    assert "1 fact in" in run("audit", "export", str(tmp_path / "owner"), *whose).out
    assert "1 fact in" in run("audit", "export", str(tmp_path / "stream"), "--stream", memory).out
    assert "3 facts" in run("audit", "export", str(tmp_path / "early"), "--until", "0:3").out
    assert "3 facts" in run("audit", "export", str(tmp_path / "late"), "--since", "0:3").out
    assert verifier.main(["export", str(tmp_path / "late")]) == 0
    manifest = json.loads((tmp_path / "owner" / "manifest.json").read_text())
    assert manifest["chosen"] == {"tenant": "acme", "agent": "bot", "invoker": "ann"}
    assert run("audit", "import", str(tmp_path / "owner"), where=tmp_path / "new").code == 1
    assert run("audit", "export", str(tmp_path / "x"), "--agent", "bot").code == 2
    assert run("audit", "export", str(tmp_path / "y"), "--until", "soon").code == 2


def test_the_import_of_shared_memories_says_that_sharing_is_off(
    run: Run, data: Path, tmp_path: Path, memory: str
) -> None:
    run("audit", "export", str(tmp_path / "personal"))
    bring(data, add_memory("Lunch is at noon.", invoker=SHARED))
    run("clients", "create", "--tenant", "acme", "--id", "shop")
    run("audit", "export", str(tmp_path / "shared"))
    for name in ("personal", "shared"):
        said = run("audit", "import", str(tmp_path / name), where=tmp_path / f"new-{name}").err
        assert ("sharing is off" in said) == (name == "shared")
    (tmp_path / "on.toml").write_text("shared = true")
    command = ("audit", "import", str(tmp_path / "shared"), "--config", str(tmp_path / "on.toml"))
    assert not run(*command, where=tmp_path / "new-on").err
    assert read_kept(tmp_path / "new-on")["shared"].value


def test_an_old_export_needs_an_erasure_list_which_is_then_applied(run, data, tmp_path, memory, monkeypatch):
    export, early, late = (str(tmp_path / name) for name in ("out", "early.jsonl", "late.jsonl"))
    run("erasures", "list", early)
    run("audit", "export", export)
    assert run("erase", "memory", memory, "--tenant", "acme").code == 0
    run("erasures", "list", late)
    monkeypatch.setattr("mnemolog.cli.audit.export._FRESH", 0)

    for options in ((), ("--erasures", early)):
        refused = run("audit", "import", export, *options, where=tmp_path / "refused")
        assert (refused.code, "--erasures FILE" in refused.err) == (1, True)
        assert not (tmp_path / "refused" / "mnemolog.db").exists()
    assert (
        "1 restored item erased again" in run("audit", "import", export, "--erasures", late, where=tmp_path / "a").out
    )
    assert run("audit", "import", export, "--force", where=tmp_path / "b").code == 0


def test_an_import_into_kafka_is_refused_until_the_sources_settings_are_set():
    source = {"grace_days": 365, "keep_given": True, "command_days": 1}
    with pytest.raises(BadConfiguration, match=r": MNEMOLOG_GRACE_DAYS=365$"):
        require_source_settings(source, {"keep_given": False})
    require_source_settings(source, {"keep_given": True, "grace_days": 365})


def test_an_import_saves_the_sources_settings_unless_the_folder_has_its_own(run, data, tmp_path, memory):
    export = tmp_path / "out"
    keep_settings(data, {"grace_days": 365, "keep_given": True})
    keep_settings(tmp_path / "prepared", {"grace_days": 90})
    run("audit", "export", str(export))

    for name, grace_days in (("new", 365), ("prepared", 90)):
        assert not run("audit", "import", str(export), where=tmp_path / name).err
        kept = {setting: entry.value for setting, entry in read_kept(tmp_path / name).items()}
        assert kept == {"grace_days": grace_days, "keep_given": True}

    (tmp_path / "new" / "settings.json").unlink()
    run("clients", "create", "--tenant", "acme", "--id", "shop", where=tmp_path / "new")
    assert run("audit", "import", str(export), where=tmp_path / "new").code == 1
    assert not read_kept(tmp_path / "new")

    (export / "source-settings.json").write_text("{")
    assert "is damaged" in run("audit", "import", str(export), where=tmp_path / "older").err
    (export / "source-settings.json").unlink()
    older = run("audit", "import", str(export), where=tmp_path / "older")
    assert (older.code, "does not list the settings" in older.err) == (0, True)


def test_an_import_into_kafka_leaves_the_local_folder_alone(run, data, tmp_path, memory, monkeypatch):
    """Another folder stands in for the cluster. Erasures have to wait until its workers run."""
    export, erasures, local = str(tmp_path / "out"), str(tmp_path / "list.jsonl"), tmp_path / "local"
    keep_settings(data, {"grace_days": 365})
    run("audit", "export", export)
    run("erasures", "list", erasures)

    cluster = deployment(Settings(data=tmp_path / "cluster"))
    monkeypatch.setattr("mnemolog.cli.audit.export.deployment", lambda _: cluster)
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "kafka")
    monkeypatch.setenv("MNEMOLOG_KAFKA", "unused:1")
    assert "MNEMOLOG_GRACE_DAYS=365" in run("audit", "import", export, where=local).err

    monkeypatch.setenv("MNEMOLOG_GRACE_DAYS", "365")
    imported = run("audit", "import", export, "--erasures", erasures, where=local)
    assert (imported.code, "the list is not applied yet" in imported.err) == (0, True)
    assert facts(tmp_path / "cluster")[0] == facts(data)[0]
    assert not read_kept(local)
