"""A legal hold keeps the shared memories that its person's answers and calls were given, and no others."""

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client import Conflict
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit


@pytest.fixture
def operate(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    return lambda line: main([*line.split(), "--data", str(tmp_path)])


@pytest.fixture
def memory(tmp_path, operate):
    """Yield a store in which a call of the held Bob was given the first rule, and only Ann the second."""
    with Memory(tmp_path, settings={"shared": True}) as memory:
        memory.add("Refund up to 410 euros.", user=SHARED, pinned=True)
        memory.conversation("shop", user="bob").begin_turn("A refund, please.").finish(call_tool("call"))
        memory.add("We close at six.", user=SHARED, pinned=True)
        memory.conversation("shop", user="ann").begin_turn("Hello!").finish("Hi!")
        assert operate("people hold bob") == 0
        yield memory


def test_no_erasure_takes_the_evidence_before_the_hold_ends(memory, operate, capsys):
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


def test_a_sweep_and_its_preview_spare_only_the_evidence(memory, operate):
    rule, _ = memory.list(user=SHARED)
    preview = memory.preview_retention(memory_days=0)
    assert (preview.memories, preview.held) == (1, 1)

    memory.set_retention(memory_days=0)
    operate("retention sweep")
    assert memory.list(user=SHARED) == [rule]

    operate("people release bob")
    operate("retention sweep")
    assert not memory.list(user=SHARED)
