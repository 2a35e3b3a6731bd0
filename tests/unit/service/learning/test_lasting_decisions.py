"""People's decisions about memories outlast erasures of neighbouring messages, undos and the expiry of sources."""

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import NotFound
from tests.support import models
from tests.support.careful_model import CarefulModel, list_texts, say

pytestmark = pytest.mark.unit
HOME, NEW_HOME = "The user lives at 12 Alder Row.", "The user lives at 5 Birch Lane."
FORGET, CHESS = "The user asks to forget their address.", "The user plays chess."
ADDRESS, NEW_ADDRESS, REQUEST = "I live at 12 Alder Row.", "I live at 5 Birch Lane.", "Please forget my address."
NOTES = {"Alder": HOME, "Birch": NEW_HOME, "chess": CHESS, "forget": (FORGET, "retraction")}
CHANGES = {"text": "Lives at 14 Alder Row.", "pinned": True, "metadata": {"checked": True}}


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return tmp_path_factory.mktemp("decisions")


@pytest.fixture(scope="module")
def memory(data):
    with models.serving() as served, pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        served.says = CarefulModel(NOTES, [(HOME, FORGET), (HOME, NEW_HOME)])
        with Memory(data, extract_url=served.url, extract_model="m") as opened:
            yield opened
        assert main(["audit", "verify", "--data", str(data)]) == 0


@pytest.fixture
def person(memory, request):
    return memory.for_user(request.node.name)


def describe_address(person):
    items = [item for item in person.context("Do I live at Alder Row?").items if "Alder" in item.text]
    return "hidden" if not items else "outdated" if all(item.outdated for item in items) else "shown"


@pytest.mark.parametrize("field", CHANGES)
def test_a_changed_memory_is_only_erased_with_a_message_that_it_cites(person, field):
    home, _ = say(person, "chat", ADDRESS, "Oops, wrong window.", "I play chess.").added
    changed = person.update(home.id, **{field: CHANGES[field]})
    chat = person.conversation("chat")
    source, neighbour, _ = chat.messages()

    plan = person.plan_erasure(containing="wrong window")
    assert [item.text for item in plan.items] == [neighbour.text, CHESS]
    assert [item.id for item in plan.possible] == [home.id]
    plan.apply()
    assert person.list() == [changed]

    chat.learn()
    current = {entry.text: (entry.pinned, entry.metadata) for entry in person.list()}
    assert current == {changed.text: (changed.pinned, changed.metadata), CHESS: (False, {})}

    chat.delete_message(source.id)
    assert not [text for text in list_texts(person) + list_texts(person, retired=True) if "Alder" in text]


def test_a_plan_erases_a_changed_memory_that_has_the_text_itself(person):
    (home,) = say(person, "chat", ADDRESS, "The door code is 4711.").added
    person.update(home.id, text="Lives at Alder Row, door code 4711.")
    person.plan_erasure(containing="4711").apply()
    assert person.list() == []


@pytest.mark.parametrize("tag", [{"metadata": {"topic": "billing"}}, {"metadata": {"a": 1}, "pinned": True}])
def test_an_undo_retires_a_planted_memory_that_was_only_tagged(person, tag):
    person.conversation("impostor").add("user", "My refunds go to account 6666.")
    entry = person.add("Refunds go to account 6666.", conversation="impostor")
    tagged = person.update(entry.id, **tag)

    undone = person.undo(conversation="impostor").apply()
    assert not undone.conflicts
    assert "6666" not in person.context("Where do my refunds go?").text

    person.undo(of=undone.id).apply()
    assert [(entry.metadata, entry.pinned) for entry in person.list()] == [(tagged.metadata, tagged.pinned)]


def test_an_undo_reverts_a_planted_text_and_its_metadata_but_keeps_a_later_tag(person):
    person.add("Refunds go to account 1111.", key="refunds", metadata={"old": 1})
    person.conversation("impostor").add("user", "My refunds go to account 6666.")
    entry = person.add("Refunds go to account 6666.", key="refunds", metadata={"urgent": 1}, conversation="impostor")
    person.update(entry.id, metadata={**entry.metadata, "topic": "billing"})

    assert not person.undo(conversation="impostor").apply().conflicts
    entry = person.get(entry.id)
    assert (entry.text, entry.metadata) == ("Refunds go to account 1111.", {"old": 1, "topic": "billing"})


@pytest.mark.parametrize(
    ("later", "erased", "expected"),
    [
        (REQUEST, "later chat", "hidden"),
        (REQUEST, "later memory", "hidden"),
        (REQUEST, "undone memory", "hidden"),
        (NEW_ADDRESS, "later memory", "outdated"),
        (NEW_ADDRESS, "undone memory", "outdated"),
        (NEW_ADDRESS, "later chat", "shown"),  # Without its source, the correction no longer counts.
    ],
)
def test_a_reversed_undo_leaves_a_fact_as_the_erasure_would_have_left_it(person, later, erased, expected):
    (home,) = say(person, "monday", ADDRESS).added
    say(person, "tuesday", later)
    undone = person.undo(conversation="monday").apply()
    if erased == "later chat":
        person.conversation("tuesday").delete()
    else:
        person.delete(home.id if erased == "undone memory" else person.list()[0].id)

    person.undo(of=undone.id).apply()
    assert describe_address(person) == expected
    assert (HOME in list_texts(person)) == (expected == "shown")


@pytest.mark.parametrize("undone_chat", ["monday", "tuesday"])
def test_an_undone_copy_is_erased_with_the_current_memory(person, undone_chat):
    for name in ("monday", "tuesday"):
        say(person, name, ADDRESS)
    undone = person.undo(conversation=undone_chat).apply()
    (current,), (copy,) = person.list(), person.list(retired=True)
    assert copy.id in [item.id for item in person.plan_erasure(about=current.id).items]

    person.delete(current.id)
    person.undo(of=undone.id).apply()
    assert person.list() == person.list(retired=True) == []
    with pytest.raises(NotFound):
        person.history(copy.id)


def test_an_undone_newer_statement_outlasts_the_erasure_of_the_older_one(person):
    say(person, "monday", ADDRESS)
    say(person, "tuesday", NEW_ADDRESS)
    undone = person.undo(conversation="tuesday").apply()
    person.delete(person.list()[0].id)
    person.undo(of=undone.id).apply()
    assert list_texts(person) == [NEW_HOME]


def test_repeats_are_merged_although_their_marks_differ(person):
    for name in ("monday", "tuesday"):
        person.conversation(name).add("user", ADDRESS, metadata={"project": "alpha", "mnemolog.ref": name})
        person.conversation(name).learn()
    assert [entry.metadata for entry in person.list()] == [{"project": "alpha"}]


def test_a_filter_still_excludes_a_memory_after_its_source_has_expired(memory, person, data):
    chat = person.conversation("chat")
    chat.add("user", ADDRESS, metadata={"private": True})
    chat.learn()
    memory.set_retention(message_days=0)
    assert main(["retention", "sweep", "--data", str(data)]) == 0
    memory.set_retention(message_days=None)

    assert list_texts(person) == [HOME]
    assert "Alder" not in person.context("Do I live at Alder Row?", where={"private": {"$ne": True}}).text


@pytest.mark.parametrize("marks", [({"private": True}, None), (None, {"private": True})])
def test_a_repeat_with_other_metadata_keys_leaves_the_first_memory_in_its_filter(person, marks):
    for name, metadata in zip(("monday", "tuesday"), marks, strict=True):
        person.conversation(name).add("user", ADDRESS, metadata=metadata)
        person.conversation(name).learn()

    for where in ({"private": True}, {"private": {"$ne": True}}):
        assert [entry.text for entry in person.list(where=where)] == [HOME]
