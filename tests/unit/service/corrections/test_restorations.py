"""An erasure plan names exactly the older memories that the erasure makes current again."""

import json
import pickle
import random

import httpx
import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from tests.support import models
from tests.support.careful_model import CarefulModel, list_texts, say
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
BERLIN, HAMBURG, ROME = (f"The user lives in {town}." for town in ("Berlin", "Hamburg", "Rome"))
FORGET = "The user asks to forget their address."
NOTES = {"Berlin": BERLIN, "Hamburg": HAMBURG, "Rome": ROME, "forget": (FORGET, "retraction")}
CHANGES = [(old, new) for old in (BERLIN, HAMBURG, ROME) for new in (HAMBURG, ROME, FORGET) if old != new]


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return tmp_path_factory.mktemp("restorations")


@pytest.fixture(scope="module")
def model():
    with models.serving() as served:
        served.says = CarefulModel(NOTES, CHANGES)
        yield served


@pytest.fixture(scope="module")
def memory(data, model):
    with Memory(data, model="hashing", extract_url=model.url, extract_model="m") as opened:
        yield opened


@pytest.fixture(scope="module")
def url(tmp_path_factory, model):
    with serve_folder(
        tmp_path_factory.mktemp("served"), model="hashing", extract_url=model.url, extract_model="m"
    ) as url:
        yield url


def move(person):
    say(person, "first", "I live in Berlin.")
    say(person, "second", "I live in Hamburg.", "ok", "The door code is 7391.")


def texts(items):
    return [item.text for item in items]


def test_erasing_a_neighbouring_message_restores_the_replaced_memory(ann):
    move(ann)
    plan = ann.plan_erasure(containing="7391")
    assert texts(plan.restored) == [BERLIN]
    erased = plan.apply()
    assert texts(pickle.loads(pickle.dumps(erased)).restored) == list_texts(ann) == [BERLIN]  # noqa: S301 -- our own
    assert "Berlin" not in repr(erased)
    assert plan.apply().restored == []


def test_the_result_names_what_the_choices_have_restored(ann):
    move(ann)
    say(ann, "third", "I live in Rome.", "ok", "The door code is still 7391.")
    plan = ann.plan_erasure(containing="7391")
    assert texts(plan.restored) == [BERLIN]
    erased = plan.apply(leave_out=[item for item in plan.items if item.text == "The door code is 7391."])
    assert texts(erased.restored) == list_texts(ann) == [HAMBURG]


def test_erasing_a_request_to_forget_restores_nothing(ann):
    say(ann, "first", "I live in Berlin.")
    say(ann, "second", "Please forget my address.")
    plan = ann.plan_erasure(containing="Please forget")
    assert plan.restored == plan.apply().restored == ann.list() == []


@pytest.mark.parametrize("seed", range(12))
def test_the_prediction_is_what_happens(ann, seed):
    chance = random.Random(seed)
    statements = ["I live in Berlin.", "I live in Hamburg.", "I live in Rome.", "Please forget my address."]
    for nth in range(5):
        code = "code-red" if nth == 4 or chance.random() < 0.4 else "code-blue"
        added = say(ann, f"chat-{nth}", chance.choices(statements, [3, 3, 3, 1])[0], code).added
        if chance.random() < 0.15:
            ann.undo(conversation=f"chat-{nth}").apply()
        elif added and added[0].text != FORGET and chance.random() < 0.15:
            ann.retire(added[0].id)

    before = {entry.id for entry in ann.list()}
    plan = ann.plan_erasure(containing="code-red")
    erased = plan.apply()
    assert {entry.id for entry in ann.list()} - before == {item.id for item in plan.restored}
    assert erased.restored == plan.restored


def preview(url, **body):
    return httpx.post(f"{url}/forget/preview", json=body, trust_env=False, timeout=60).raise_for_status().json()


def test_a_conversations_plan_has_the_memories_that_a_caller_has_changed(url):
    with Memory(url) as memory:
        person = memory.for_user("cem")
        move(person)
        (home,) = person.list()
        person.update(home.id, pinned=True)
        person.conversation("second").delete_message(person.conversation("second").messages()[1].id)
        person.conversation("second").add("user", "Bye")
        plan = preview(url, user="cem", conversation="second")
        assert [item["id"] for item in plan["items"] if item["kind"] == "memory"] == [home.id]
        person.conversation("second").delete()
        assert [item["text"] for item in plan["restored"]] == list_texts(person) == [BERLIN]


def test_a_plan_for_chosen_ids_shows_their_effects_and_skips_other_users(url):
    with Memory(url) as memory:
        person = memory.for_user("dan")
        move(person)
        (home,), message = person.list(), person.conversation("second").messages()[0]

    alone = preview(url, user="dan", ids=[home.id])
    assert ([item["text"] for item in alone["items"]], alone["restored"]) == ([BERLIN, HAMBURG], [])
    both = preview(url, user="dan", ids=[home.id, message.id])
    assert [(item["id"], item["goes_with"]) for item in both["items"]] == [(message.id, []), (home.id, [message.id])]
    assert [item["text"] for item in both["restored"]] == [BERLIN]
    foreign = preview(url, user="eve", ids=[home.id, message.id])
    assert foreign["items"] == foreign["restored"] == []
    with pytest.raises(httpx.HTTPStatusError, match="400"):
        preview(url, user="dan", ids=[home.id], containing="Hamburg")


def test_forget_prints_what_comes_back_and_what_is_kept(memory, data, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    person = memory.for_user("fay")
    move(person)
    doubtful = person.conversation("other").add("user", "It was 73-91.")
    command = ["forget", "--user", "fay", "--containing", "7391", "--data", str(data)]
    assert main(command) == 0
    assert BERLIN in capsys.readouterr().out.partition("Older memories that become current again: 1")[2]
    assert main([*command, "--apply"]) == 0
    restored, _, kept = capsys.readouterr().out.partition("Matches that were kept: 1")
    assert (BERLIN in restored, doubtful.id in kept, "73-91" in kept) == (True, True, False)


def test_erase_names_what_several_messages_restore_together(memory, data, capsys):
    person = memory.for_user("gil")
    (berlin,) = say(person, "first", "I live in Berlin.").added
    say(person, "second", "I live in Hamburg.")
    say(person, "third", "I live in Rome.")
    ids = [person.conversation(name).messages()[0].id for name in ("second", "third")]
    command = ["erase", "message", *ids, "--data", str(data)]
    assert main([*command, "--dry-run"]) == 0
    assert f"the older memory {berlin.id} would become current again" in capsys.readouterr().out
    assert main([*command, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["restored"] == [entry.id for entry in person.list()] == [berlin.id]


def test_erasing_a_memory_by_its_id_does_not_name_the_ones_that_it_replaced(memory, data, capsys):
    person = memory.for_user("hal")
    move(person)
    (home,) = person.list()
    assert main(["erase", "memory", home.id, "--data", str(data), "--json"]) == 0
    assert json.loads(capsys.readouterr().out).get("restored", []) == person.list() == []


def test_a_plan_shows_a_tool_call_as_a_call(ann):
    function = {"name": "pay", "arguments": '{"card": "4111", "euros": 7}'}
    calls = [{"id": "call-1", "type": "function", "function": function}]
    ann.conversation("shop").add_many([{"role": "assistant", "content": None, "tool_calls": calls}])
    assert texts(ann.plan_erasure(containing="4111").items) == ['pay({"card": "4111", "euros": 7})']
