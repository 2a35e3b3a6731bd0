"""A search covers other agents only on request, and an empty one names them."""

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, NotAllowed
from tests.support.over_http import expect, open_app

pytestmark = pytest.mark.unit

TEXTS = {"profiler": "Ann wants to adopt a dog.", "billing": "Ann pays by invoice."}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("agents")


@pytest.fixture(scope="module")
def memory(folder):
    with Memory(folder, model="hashing") as opened:
        for user, agent, text in [*(("ann", *item) for item in TEXTS.items()), ("bob", "vet", "Bob has a dog.")]:
            opened.add(text, user=user, agent=agent)
            opened.conversation("chat", user=user, agent=agent).add("user", text)
        opened.retire(opened.add("Ann had a dog once.", user="ann", agent="former").id)
        erased = opened.conversation("chat", user="ann", agent="former")
        erased.add("user", "I had a dog once.")
        erased.delete()
        yield opened


@pytest.fixture(params=["search", "search_messages"])
def search(request, memory):
    return getattr(memory, request.param)


def test_an_empty_search_names_the_agents_with_visible_data_about_that_user(search):
    hits = search("adopt a dog", user="ann")
    assert (hits, hits.other_agents) == ([], ("billing", "profiler"))
    assert search("adopt a dog", user="ann", agent="profiler").other_agents == ()
    assert search("adopt a dog", user="nobody").other_agents == ()


def test_other_agents_are_searched_on_request(search):
    assert [hit.agent for hit in search("invoice", user="ann", also=["billing", "billing", "vet"])] == ["billing"]
    hits = search("Ann", user="ann", all_agents=True)
    assert {hit.agent: hit.text for hit in hits} == TEXTS
    assert hits[0].score >= hits[1].score
    assert search("Ann", user="ann", all_agents=True, limit=1) == hits[:1]


def test_guarantee_8_a_users_search_of_all_agents_reveals_nothing_about_others(memory):
    bob = memory.for_user("bob")
    assert bob.search("dog").other_agents == ("vet",)
    assert [hit.text for hit in bob.search_messages("dog", all_agents=True)] == ["Bob has a dog."]
    with pytest.raises(NotAllowed):
        bob.search("dog", user="ann", all_agents=True)


def test_contexts_stay_separate(memory):
    assert not memory.context("Does Ann want to adopt a dog?", user="ann").items


def test_a_search_of_all_agents_is_refused_if_it_could_be_incomplete(memory):
    memory.add_many([{"text": "Likes tea.", "agent": number} for number in range(33)], user="cy")
    with pytest.raises(Invalid, match="more than 32 agents"):
        memory.search("tea", user="cy", all_agents=True)
    with pytest.raises(Invalid, match="use `also`"):
        memory.search("dog", user="ann", all_agents=True, as_of="2999-01-01")
    assert len(memory.search("dog", user="ann", also=list(TEXTS), as_of="2999-01-01", mode="words")) == 1


@pytest.mark.usefixtures("memory")
@pytest.mark.parametrize("kind", [(), ("--messages",)])
def test_the_shell_names_the_other_agents_and_can_search_them(folder, capsys, monkeypatch, kind):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    command = ["search", "adopt", "--user", "ann", "--data", str(folder), *kind]
    assert main(command) == 0
    assert "'billing', 'profiler'; use --agent or --all-agents" in capsys.readouterr().err
    for options in (["--all-agents"], ["--also", "profiler"]):
        assert main(command + options) == 0
        assert TEXTS["profiler"] in capsys.readouterr().out


def test_a_token_that_is_bound_to_one_agent_may_search_the_others(tmp_path):
    with open_app(tmp_path) as app:
        expect(app.connect("acme")("POST", "/memories", {"user": "ann", "agent": "billing", "text": TEXTS["billing"]}))
        bound, query = app.connect("acme", None, "program", agent="shop"), {"user": "ann", "query": "invoice"}
        assert expect(bound("POST", "/memories/search", query))["other_agents"] == ["billing"]
        for options in ({"also": ["billing"]}, {"all_agents": True}):
            assert expect(bound("POST", "/memories/search", query | options))["items"][0]["agent"] == "billing"


@pytest.mark.parametrize("also", [b"billing", [b"billing"], 4.2, True, [" "]], ids=str)
def test_an_agent_that_is_not_a_name_is_refused(search, also):
    """Bytes must not be read as a list of numbers, each of which would be a valid name."""
    with pytest.raises(Invalid, match=r"^also: "):
        search("invoice", user="ann", also=also)
