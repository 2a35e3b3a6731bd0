"""A legal hold protects exactly the shared memories that the model was given for the held user's answers and calls."""

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client import Conflict
from mnemolog.folder.sharing.publishing import FolderPublishing
from mnemolog.producers import Publisher
from mnemolog.settings.settings import Settings
from tests.support.served_folder import serve_folder
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit


@pytest.fixture
def operate(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    return lambda line: main([*line.split(), "--data", str(tmp_path)])


@pytest.fixture
def memory(tmp_path, operate):
    """Yield a store with two shared rules. Bob is under a hold and used the first. Only Ann used the second."""
    with Memory(tmp_path, settings={"shared": True}) as memory:
        memory.add("Refund up to 410 euros.", user=SHARED, pinned=True)
        memory.conversation("shop", user="bob").begin_turn("A refund, please.").finish(call_tool("call"))
        memory.add("We close at six.", user=SHARED, pinned=True)
        memory.conversation("shop", user="ann").begin_turn("Hello!").finish("Hi!")
        assert operate("people hold bob") == 0
        yield memory


def test_guarantee_7_shared_memories_cited_by_a_held_user_cannot_be_erased(memory, operate, capsys):
    rule, other_rule = memory.list(user=SHARED)
    memory.delete(other_rule.id)
    memory.retire(rule.id)

    plan = memory.plan_erasure(user=SHARED, containing="410")
    assert plan.held
    for erase in (plan.apply, lambda: memory.delete(rule.id), lambda: memory.forget(user=SHARED)):
        with pytest.raises(Conflict, match="legal hold"):
            erase()
    for target in (f"memory {rule.id}", f"owner assistant {SHARED}", "tenant local"):
        capsys.readouterr()
        operate(f"erase {target}")
        assert "hold" in "".join(capsys.readouterr())
    assert memory.history(rule.id)

    operate("people release bob")
    memory.delete(rule.id)


def test_guarantee_7_a_sweep_and_its_preview_keep_only_the_held_shared_memories(memory, operate):
    rule, _ = memory.list(user=SHARED)
    preview = memory.preview_retention(memory_days=0)
    assert (preview.memories, preview.held) == (1, 1)

    memory.set_retention(memory_days=0)
    operate("retention sweep")
    assert memory.list(user=SHARED) == [rule]

    operate("people release bob")
    operate("retention sweep")
    assert not memory.list(user=SHARED)


def assert_deletions_are_rejected(publisher, rule):
    erasure = publisher.publish("owner.erase-owner.v1", {"target": {"agent": "assistant", "invoker": SHARED}})
    for receipt in (erasure, publisher.delete_memory(memory_id=rule.id)):
        assert publisher.outcome(receipt).result.reason == "held"


def test_guarantee_7_a_deletion_published_directly_to_the_log_removes_no_shared_memory_during_a_hold(
    memory, operate, tmp_path
):
    rule, _ = memory.list(user=SHARED)
    note = memory.add("Ann likes tea.", user="ann")

    with Publisher(FolderPublishing(Settings(data=tmp_path, model="hashing"), "local", "agent/shop")) as publisher:
        assert_deletions_are_rejected(publisher, rule)
        publisher.outcome(publisher.delete_memory(memory_id=note.id))
        assert (memory.count(user=SHARED), memory.count(user="ann")) == (2, 0)

        operate("people release bob")
        publisher.outcome(publisher.delete_memory(memory_id=rule.id))
        assert memory.count(user=SHARED) == 1


def test_guarantee_7_a_published_deletion_removes_only_shared_memories_that_are_not_held(memory, tmp_path):
    rule, other_rule = memory.list(user=SHARED)
    memory.close()

    with serve_folder(tmp_path) as url, Publisher(url) as publisher, Memory(url) as served:
        assert_deletions_are_rejected(publisher, rule)
        publisher.outcome(publisher.delete_memory(memory_id=other_rule.id))
        assert served.list(user=SHARED) == [rule]
