"""Retention also runs in a folder that only short-lived programs open, and never makes a call fail."""

import asyncio
import json
import shutil
import threading
from types import SimpleNamespace

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.domain.values.times import DAY
from mnemolog.folder.sharing import missed_sweep
from mnemolog.hooks import caller
from mnemolog.process import clock
from mnemolog.server.retention.catch_up import CatchUp
from tests.support.clocks import pass_days, set_clock
from tests.support.files import read_files
from tests.support.served_folder import serve_folder
from tests.support.simulated_agents import OWNER, ClaudeCode

pytestmark = pytest.mark.unit

QUESTION = "Which locker is the parcel in?"
WARNING = "retention is still erasing"
RECALLS = {
    "search": lambda memory: memory.search(QUESTION, threshold=0, **OWNER),
    "search_messages": lambda memory: memory.search_messages(QUESTION, **OWNER),
    "context": lambda memory: memory.context(QUESTION, threshold=0, **OWNER),
    "begin_turn": lambda memory: memory.conversation("old", **OWNER).begin_turn(QUESTION).messages,
}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    path = tmp_path_factory.mktemp("original") / "memory"
    with Memory(path, model="hashing") as memory:
        memory.set_retention(message_days=30, memory_days=30)
        memory.add("The parcel is in the locker OLD7.", pinned=True, **OWNER)
        lines = [{"role": "user", "content": f"The parcel {n} is in the locker OLD7."} for n in range(3)]
        memory.conversation("old", **OWNER).add_many(lines)
    return path


@pytest.fixture
def data(original, tmp_path, monkeypatch):
    """Return a closed folder in which all data is past its retention period."""
    now = clock.SteadyClock().now
    set_clock(monkeypatch, lambda: now() + 40 * DAY)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_LINGER", "0")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return shutil.copytree(original, tmp_path / "memory")


@pytest.fixture
def sweep(monkeypatch):
    """Block the sweep until `resume` is set, except for its first `free_batches`. Closing does not wait for it."""
    sweep = SimpleNamespace(resume=threading.Event(), is_blocked=threading.Event(), free_batches=0)
    watch = CatchUp.watch

    def watch_slowly(catch_up, propose):
        async def propose_later(envelopes):
            sweep.free_batches -= 1
            while sweep.free_batches < 0 and not sweep.resume.is_set():
                sweep.is_blocked.set()
                await asyncio.sleep(0.01)
            return await propose(envelopes)

        return watch(catch_up, propose_later)

    monkeypatch.setattr(CatchUp, "watch", watch_slowly)
    monkeypatch.setattr(missed_sweep, "CLOSING_SECONDS", 0)
    return sweep


def resume_when_awaited(sweep, monkeypatch):
    should_retry = missed_sweep.SweepWait.should_retry

    def resume(wait, reply):
        if is_waiting := should_retry(wait, reply):
            sweep.resume.set()
        return is_waiting

    monkeypatch.setattr(missed_sweep.SweepWait, "should_retry", resume)


@pytest.mark.parametrize("name", RECALLS)
def test_prompts_and_searches_wait_for_an_overdue_retention_sweep(data, sweep, monkeypatch, caplog, name):
    resume_when_awaited(sweep, monkeypatch)
    with Memory(data) as memory:
        assert "OLD7" not in repr(RECALLS[name](memory))
    assert sweep.resume.is_set()
    assert WARNING not in caplog.text


def test_the_asynchronous_client_waits_for_the_sweep(data, sweep, monkeypatch):
    async def search():
        async with AsyncMemory(data) as memory:
            return await RECALLS["search"](memory)

    resume_when_awaited(sweep, monkeypatch)
    assert not asyncio.run(search())


@pytest.mark.parametrize(("patience", "wait_seconds"), [(0, 9_000), (0.1, 9_000), (9_000, 0.1)])
def test_a_call_proceeds_with_a_warning_if_the_sweep_outlasts_its_deadline(
    data, sweep, monkeypatch, caplog, patience, wait_seconds
):
    monkeypatch.setattr(missed_sweep, "WAIT_SECONDS", wait_seconds)
    with Memory(data, patience=patience) as memory:
        assert all("OLD7" in repr(recall(memory)) for recall in RECALLS.values())
        assert len(memory.conversation("old", **OWNER).messages()) == 4
    assert caplog.text.count(WARNING) == 1


def test_plain_reads_and_writes_do_not_wait_for_the_sweep(data, sweep, monkeypatch):
    resume_when_awaited(sweep, monkeypatch)
    with Memory(data) as memory:
        assert memory.get(memory.add("Likes tea.", **OWNER).id) in memory.list(**OWNER)
        chat = memory.conversation("old", **OWNER)
        assert chat.add("user", "Hello.") in chat.messages()
    assert not sweep.resume.is_set()


def test_no_call_waits_if_no_sweep_is_due(tmp_path, caplog):
    with Memory(tmp_path, model="hashing", patience=0) as memory:
        assert not RECALLS["search"](memory)
    assert WARNING not in caplog.text


def test_a_short_lived_program_still_finishes_the_sweep(data, monkeypatch):
    monkeypatch.setattr(missed_sweep, "CLOSING_SECONDS", 60)
    Memory(data).close()
    assert not [name for name, content in read_files(data) if b"OLD7" in content]


def test_an_interrupted_sweep_reports_what_it_has_deleted(data, sweep, run):
    sweep.free_batches = 1
    with Memory(data):
        sweep.is_blocked.wait()
    sweep.resume.set()
    with Memory(data) as memory:
        RECALLS["search"](memory)

    nights = map(json.loads, run("retention", "report", "--json").out.splitlines())
    counts = [{row["category"]: row["count"] for row in night["deleted"]} for night in nights]
    assert counts == [{"memories": 1}, {"messages": 3}]


@pytest.mark.parametrize("is_guest", [True, False])
def test_a_hook_stores_its_turn_but_returns_no_context_during_an_overdue_sweep(
    data, sweep, monkeypatch, request, is_guest
):
    monkeypatch.setattr(caller, "_SWEEP_SECONDS", 0.05)
    if is_guest:
        request.addfinalizer(Memory(data).close)

    agent = ClaudeCode(data.parent)
    assert agent.say(QUESTION, "I do not know.") == ""
    assert sum("nothing is recalled" in notice for notice in agent.notices) == 1

    with Memory(data) as memory:
        texts = {message["content"] for message in memory.export(user=OWNER["user"])["messages"]}
    assert texts >= {QUESTION, "I do not know."}


def test_a_folder_that_was_unused_for_a_year_is_swept_without_any_write(data, monkeypatch):
    monkeypatch.setattr(missed_sweep, "CLOSING_SECONDS", 60)
    for days in (365, 2):
        pass_days(monkeypatch, days)
        Memory(data).close()
    assert not [name for name, content in read_files(data) if b"OLD7" in content]


def test_a_server_stops_without_waiting_for_the_sweep(data, sweep):
    with serve_folder(data):
        assert sweep.is_blocked.wait(60), "the sweep did not start"
    assert [name for name, content in read_files(data) if b"OLD7" in content], "the sweep finished"
