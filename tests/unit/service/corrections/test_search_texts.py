"""An erasure plan also removes a secret from the searches that the usage log has recorded."""

from functools import partial

import pytest

from mnemolog import Memory
from tests.support.files import find_files
from tests.support.over_http import expect, open_app

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize("is_stored", [False, True])
def test_a_plan_erases_a_secret_that_was_searched_for_with_another_agent(tmp_path, monkeypatch, is_written, is_stored):
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    memory = Memory(tmp_path, model="hashing")
    for user, secret in (("ann", "zq4821x"), ("bob", "kept1234")):
        memory.add("The locker has a code.", user=user, agent="shop")
        assert memory.search(f"locker code {secret}", user=user, agent="shop")
    if is_stored:
        memory.add("My code is zq4821x.", user="ann", agent="bank")
    if is_written:
        memory.close()
        assert find_files(tmp_path, b"locker code zq4821x")
        memory = Memory(tmp_path, model="hashing")

    with memory:
        plan = memory.plan_erasure(user="ann", containing="ZQ4821X")
        assert any("1 recorded search" in warning for warning in plan.warnings) != is_stored
        plan.apply()
        assert not memory.plan_erasure(user="ann", containing="zq4821x").warnings
    assert not find_files(tmp_path, b"zq4821x")
    assert find_files(tmp_path, b"locker code kept1234")


def test_a_plan_of_an_agents_token_spares_the_searches_of_other_agents(tmp_path):
    with open_app(tmp_path, usage="queries") as app:
        shop, bank = (app.connect("acme", None, "program", agent=agent) for agent in ("shop", "bank"))
        for send, agent in ((shop, "shop"), (bank, "bank")):
            memory = expect(send("POST", "/memories", {"user": "ann", "agent": agent, "text": "Has a locker."}))
            expect(send("POST", "/memories/search", {"user": "ann", "agent": agent, "query": f"locker at the {agent}"}))
        expect(bank("POST", "/forget", {"user": "ann", "ids": [memory["id"]]}))
    assert not find_files(tmp_path, b"locker at the bank")
    assert find_files(tmp_path, b"locker at the shop")


@pytest.mark.parametrize("is_written", [False, True])
def test_a_plan_spares_the_searches_without_its_text(tmp_path, monkeypatch, is_written):
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    memory = Memory(tmp_path, model="hashing")
    memory.add("The locker has a code.", user="ann")
    for secret in ("zq4821x", "kept1234"):
        assert memory.search(f"locker code {secret}", user="ann")
    if is_written:
        memory.close()
        memory = Memory(tmp_path, model="hashing")

    with memory:
        for conditions in ({"containing": "hunter2"}, {"where": {"topic": "none"}}, {"containing": "zq4821x"}):
            plan = memory.plan_erasure(user="ann", **conditions)
            assert not plan.items
            plan.apply()
    assert not find_files(tmp_path, b"zq4821x")
    assert find_files(tmp_path, b"locker code kept1234")


@pytest.mark.parametrize("kind", ["memory", "message"])
@pytest.mark.parametrize(("conditions", "is_kept"), [({"containing": "zq4821x"}, True), ({"where": {"a": 1}}, False)])
def test_a_plan_with_items_spares_other_searches_if_it_has_a_text(tmp_path, monkeypatch, kind, conditions, is_kept):
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    with Memory(tmp_path, model="hashing") as memory:
        memory.add("The locker has a code.", user="ann")
        add = partial(memory.add, user="ann")
        if kind == "message":
            add = partial(memory.conversation("gym", user="ann").add, "user")
        add("My code is zq4821x.", metadata={"a": 1})
        for secret in ("zq4821x", "kept1234"):
            assert memory.search(f"locker code {secret}", user="ann")

    with Memory(tmp_path, model="hashing") as memory:
        plan = memory.plan_erasure(user="ann", **conditions)
        assert [item.kind for item in plan.items] == [kind]
        plan.apply()
        memory.sweep()
    assert not find_files(tmp_path, b"zq4821x")
    assert bool(find_files(tmp_path, b"locker code kept1234")) == is_kept


def test_a_search_of_several_agents_records_its_text_only_for_the_one_that_asked(tmp_path):
    """Otherwise the text would survive the erasure of that agent's searches."""
    with open_app(tmp_path, usage="queries") as app:
        shop, bank = (app.connect("acme", None, "program", agent=agent) for agent in ("shop", "bank"))
        for send, agent in ((shop, "shop"), (bank, "bank")):
            memory = expect(send("POST", "/memories", {"user": "ann", "agent": agent, "text": "Has a locker."}))
        search = {"user": "ann", "agent": "bank", "also": ["shop"], "query": "locker at the bank"}
        assert len(expect(bank("POST", "/memories/search", search))["items"]) == 2
        expect(bank("POST", "/forget", {"user": "ann", "ids": [memory["id"]]}))
    assert not find_files(tmp_path, b"locker at the bank")


def test_a_read_that_finds_nothing_records_neither_its_user_nor_its_text(tmp_path, monkeypatch):
    """The caller may be checking that this user has been erased."""
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    with Memory(tmp_path, model="hashing") as memory:
        memory.add("The locker has a code.", user="ann")
        assert memory.search("locker code kept1234", user="ann")
        for search in (memory.search, memory.search_messages):
            assert not search("locker code zq4821x", user="quentin")
        assert not memory.list(user="quentin")
    assert not find_files(tmp_path, b"quentin", b"zq4821x")
    assert find_files(tmp_path, b"locker code kept1234")
