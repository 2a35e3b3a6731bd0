"""`mnemolog retention` and `mnemolog erase` on a data folder without a server."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from mnemolog.cli.retention import status
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.service.erasure.retention import describe_unerased
from mnemolog.settings.settings import Settings
from tests.support import sample_commands
from tests.support.command_line import Run, bring, cut_short, facts, made
from tests.support.files import read_files

pytestmark = pytest.mark.unit
SECRET = "a-text-to-be-forgotten"


def kinds(data: Path) -> list[str]:
    """Return the types of the remaining facts."""
    return [decode_fact(record).payload.TYPE for record in facts(data) if record.value is not None]


def bytes_in(data: Path) -> bytes:
    return b"".join(raw for _, raw in read_files(data))


@pytest.fixture
def filled(data: Path, run: Run) -> Path:
    """Return a folder with memories and messages for two owners, and a space with a session."""
    for invoker in ("ann", "bob"):
        bring(data, sample_commands.add_memory(f"{SECRET} of {invoker}", invoker=invoker))
        bring(data, sample_commands.add_message(f"{SECRET} of {invoker}", invoker=invoker))
    bring(data, sample_commands.create_space("u1", description=SECRET))
    made(run("tokens", "create", "--tenant", "acme", "--user", "ann", "--json"))
    space = next(f.stream for f in map(decode_fact, facts(data)) if "/space/" in f.stream).rpartition("/")[2]
    bring(data, sample_commands.create_session(space))
    bring(data, sample_commands.set_retention(memory_days=0))
    made(run("tokens", "create", "--tenant", "acme", "--user", "bob", "--json"))
    return data


def test_a_sweep_deletes_and_a_dry_run_only_counts(filled: Path, run: Run) -> None:
    before = kinds(filled)
    counted = made(run("retention", "sweep", "--dry-run", "--json"))
    assert [(row["category"], row["count"]) for row in counted["records"]] == [("memories", 2)]
    assert kinds(filled) == before
    assert run("retention", "sweep", "--tenant", "other").out == "nothing was due\n"
    said = run("retention", "sweep")
    assert (said.code, said.out) == (0, "acme: 2 memories deleted\n")
    assert made(run("retention", "sweep", "--json"))["records"] == []


def test_a_sweep_as_of_a_future_time_requires_a_dry_run(filled: Path, run: Run) -> None:
    assert made(run("retention", "sweep", "--as-of", "2999-01-01T00:00:00Z", "--dry-run", "--json"))["records"]
    said = run("retention", "sweep", "--as-of", "2999-01-01T00:00:00Z")
    assert said.code == 1
    assert "--dry-run" in said.err
    assert run("retention", "sweep", "--as-of", "soon").code == 2
    assert "memory.erased.v1" not in kinds(filled)


def test_guarantee_7_an_owner_is_erased_from_every_file(filled: Path, run: Run) -> None:
    assert made(run("erase", "owner", "bot", "ann", "--tenant", "acme", "--dry-run", "--json"))["would_go"] == {
        "memories": 1,
        "messages": 1,
        "usage records": 0,
    }
    assert run("erase", "owner", "bot", "ann", "--tenant", "acme").out == "1 owner erased\n"
    left = bytes_in(filled)
    assert f"{SECRET} of ann".encode() not in left
    assert f"{SECRET} of bob".encode() in left
    assert run("erase", "owner", "bot", "ann", "--tenant", "acme").code == 1


def test_guarantee_7_a_tenant_is_erased_from_every_file(filled: Path, run: Run) -> None:
    counts = made(run("erase", "tenant", "acme", "--json"))["erased"]
    assert counts == {"owners": 2, "spaces": 1, "usage records": 0, "hidden before": 0}
    assert SECRET.encode() not in bytes_in(filled)
    left = [decode_fact(record) for record in facts(filled) if record.value is not None]
    kept = {"acme/access", "acme/policy"}
    assert all(isinstance(fact.payload, Erased) for fact in left if fact.stream not in kept)
    assert run("retention", "status").out.startswith("no hidden data")


def test_erasing_a_tenant_without_data_fails(filled: Path, run: Run) -> None:
    assert run("erase", "tenant", "acm") == (1, "", "mnemolog: this tenant has no data; check --tenant\n")
    assert run("erase", "tenant", "acme").code == 0
    assert run("erase", "tenant", "acme").code == 1


@pytest.mark.parametrize("kind", ["owner", "memory"])
def test_guarantee_7_erasing_a_tenant_includes_data_left_hidden_by_a_killed_process(
    kind: str, data: Path, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hidden data is unreachable through its owner or space, but must still be erased."""
    monkeypatch.setattr("mnemolog.domain.erasure.ranges.ERASE_LIMIT", 2)
    bring(data, sample_commands.add_memory(SECRET))
    cut_short(data)
    memory = decode_fact(facts(data)[0]).subject
    for _ in range(2):
        bring(data, sample_commands.update_memory(memory, content=f"{SECRET} again"))
    bring(data, sample_commands.erase_owner() if kind == "owner" else sample_commands.delete_memory(memory))
    cut_short(data)
    if kind == "owner":
        erased = run("erase", "tenant", "acme", "--json")
        assert erased.code == 0, erased.err
        assert json.loads(erased.out)["erased"]["hidden before"] == 1
    else:  # any other command also resumes the erasure
        assert "1 memory, the oldest hidden since" in run("retention", "status").out
    assert SECRET.encode() not in bytes_in(data)
    assert run("retention", "status").out.startswith("no hidden data")


def test_guarantee_7_erasing_a_tenant_includes_soft_deleted_data(
    filled: Path, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A space and a session that were deleted separately are both erased without waiting for the grace period."""
    monkeypatch.setattr("mnemolog.domain.erasure.ranges.ERASE_LIMIT", 2)
    streams = [decode_fact(record).stream for record in facts(filled) if record.value is not None]
    session, space = (next(s for s in streams if f"/{kind}/" in s).rpartition("/")[2] for kind in ("session", "space"))
    bring(
        filled,
        sample_commands.append_events(space, session, *(sample_commands.event(SECRET) for _ in range(5)), user="u1"),
    )
    bring(filled, sample_commands.delete_event(space, session, 0))
    bring(filled, sample_commands.delete_session(space, session))
    bring(filled, sample_commands.delete_space(space))
    cut_short(filled)
    assert made(run("erase", "tenant", "acme", "--json"))["erased"]["hidden before"]
    assert SECRET.encode() not in bytes_in(filled)
    assert run("retention", "status").out.startswith("no hidden data")


def test_a_session_or_a_space_is_erased_by_its_id(filled: Path, run: Run) -> None:
    streams = [decode_fact(record).stream for record in facts(filled) if record.value is not None]
    session, space = (next(s for s in streams if f"/{kind}/" in s).rpartition("/")[2] for kind in ("session", "space"))
    said = json.loads(run("erase", "session", session, "--tenant", "acme", "--dry-run", "--json").out)
    assert said["would_go"] == {"session": 1}
    assert run("erase", "session", session, "--tenant", "acme").out == "1 session erased\n"
    assert run("erase", "session", session, "--tenant", "acme").code == 1
    assert run("erase", "space", space, "--tenant", "other").code == 1
    assert run("erase", "space", space, "--tenant", "acme").code == 0
    assert run("erase", "memory", "no id of ours", "--tenant", "acme").code == 1


@pytest.mark.parametrize(("runtime", "meaning"), [("kafka", "erased point in"), ("embedded", "index whose own log")])
def test_the_status_explains_what_its_vector_count_means(capsys, runtime, meaning):
    calls = AsyncMock()
    calls.fetch.return_value.items = [describe_unerased(None, "vectors", 1, None, 0)]
    settings = Settings(runtime=runtime, qdrant="http://127.0.0.1:6333")
    asyncio.run(status(calls, settings, scan=False, as_json=False))
    assert f"vectors: 1 {meaning}" in capsys.readouterr().out
