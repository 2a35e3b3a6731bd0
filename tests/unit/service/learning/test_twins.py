"""A change retires every memory that it outdates and is stored once. A less detailed repeat is merged."""

import random
import uuid
from itertools import product

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.domain.aggregates import lineage
from tests.support import models
from tests.support.careful_model import CarefulModel, list_texts, say, take_back

pytestmark = pytest.mark.unit
DUE, NERVOUS = "The user's thesis is due on 1 April.", "The user must hand in the thesis on 1 April."
MAY, JUNE = "The user's thesis is now due on 5 May.", "The user's thesis is now due on 6 June."
BOTH, VAN, BOAT = "The user has a van and a boat.", "The user has a van.", "The user has a boat."
SOLD, NO_BOAT = "The user has sold all vehicles.", "The user has no boat any more."
NOTES = {
    "is due on 1": DUE, "hand in": NERVOUS, "5 May": MAY, "6 June": JUNE,
    "van and a boat": BOTH, "My van": VAN, "My boat": BOAT, "sold": SOLD, "no boat": NO_BOAT,
}  # fmt: skip
CHANGES = [*product([DUE, NERVOUS], [MAY, JUNE]), (MAY, JUNE), *product([BOTH, VAN, BOAT], [SOLD]), (BOAT, NO_BOAT)]
TEXTS = {
    "due": "My thesis is due on 1 April.", "nervous": "I must hand in the thesis on 1 April.",
    "may": "My thesis is now due on 5 May.", "june": "My thesis is now due on 6 June.",
    "both": "I have a van and a boat.", "van": "My van is here.", "boat": "My boat is here.",
    "sold": "I have sold all vehicles.", "sunk": "I have no boat any more.",
}  # fmt: skip
WAYS = pytest.mark.parametrize("way", ["undo", "erase"])


@pytest.fixture(scope="module")
def served():
    with models.serving() as model:
        model.says = CarefulModel(NOTES, CHANGES, [(BOTH, VAN), (BOTH, BOAT)])
        yield model


def open_memory(served, folder):
    return Memory(folder, model="hashing", extract_url=served.url, extract_model="m")


@pytest.fixture(scope="module")
def memory(served):
    with open_memory(served, ":memory:") as opened:
        yield opened


@pytest.fixture
def person(memory):
    return memory.for_user(uuid.uuid4().hex)


def tell(person, *names):
    """Learn each text from a chat with the same name, and return the last result."""
    return [say(person, name, TEXTS[name]) for name in names][-1]


def test_an_updated_fact_retires_all_outdated_duplicates_and_is_stored_once(person):
    learned = tell(person, "due", "nervous", "may")
    (may,) = learned.added
    assert {(entry.text, entry.replaced_by) for entry in learned.replaced} == {(DUE, may.id), (NERVOUS, may.id)}
    assert (list_texts(person), person.count(), len(person.search("thesis"))) == ([MAY], 1, 1)

    items = person.context("When is my thesis due, on 1 April?", threshold=0).items
    assert [item.id for item in items if item.kind == "memory"] == [may.id]
    assert [item.corrected_by for item in items if "April" in item.text] == [(may.id,)] * 2


def test_duplicates_within_one_piece_are_retired_too(person):
    tell(person, "due")
    say(person, "chat", TEXTS["nervous"], "Good luck.", TEXTS["may"], "Good.", TEXTS["june"])
    assert list_texts(person) == [JUNE]


@WAYS
def test_duplicates_return_when_the_last_remaining_change_is_removed(person, way):
    tell(person, "due", "nervous", "may", "june")
    take_back(person, "may", way)
    assert list_texts(person) == [JUNE]
    take_back(person, "june", way)
    assert list_texts(person) == [NERVOUS, DUE]


def test_an_undo_lists_the_duplicates_that_it_restores_and_can_be_reversed(person):
    tell(person, "due", "nervous", "may")
    plan = person.undo(conversation="may")
    assert sorted(change.text for change in plan.changes if change.action == "restore") == [NERVOUS, DUE]
    plan.apply()
    person.undo(of=plan.id).apply()
    assert list_texts(person) == [MAY]


@pytest.mark.parametrize("pinned", [DUE, NERVOUS])
def test_a_pin_moves_to_the_updated_fact_and_returns_when_the_update_is_deleted(person, pinned):
    tell(person, "due", "nervous")
    person.update(next(entry.id for entry in person.list() if entry.text == pinned), pinned=True)
    tell(person, "may")
    assert list_texts(person, pinned=True) == [MAY]
    person.conversation("may").delete()
    assert list_texts(person, pinned=True) == [pinned]


def test_deleting_a_change_erases_all_that_it_replaced(person):
    (june,) = tell(person, "due", "nervous", "may", "june").added
    person.delete(june.id)
    assert person.count() == person.count(retired=True) == 0


def test_a_duplicate_is_kept_if_its_lineage_does_not_fit_into_one_erasure(person, monkeypatch):
    monkeypatch.setattr(lineage, "LINEAGE_LIMIT", 2)
    tell(person, "due", "nervous", "may")
    assert list_texts(person) == [DUE, MAY]


def test_duplicates_and_merged_repeats_survive_an_export_and_import(memory, person):
    tell(person, "due", "nervous", "may", "both", "van")
    name = uuid.uuid4().hex
    memory.import_person(person.export(), user=name)
    copy = memory.for_user(name)
    assert list_texts(copy) == [BOTH, MAY]

    copy.conversation("may").delete()
    copy.conversation("both").delete()
    assert list_texts(copy) == [VAN, NERVOUS, DUE]


@WAYS
def test_a_less_detailed_repeat_is_merged_and_restored_if_the_original_is_removed(person, way):
    (boat,) = tell(person, "both", "van", "boat").added
    assert (boat.retired, list_texts(person)) == ("repeated", [BOTH])
    assert not any(item.outdated for item in person.context("Is my boat here?").items)
    take_back(person, "both", way)
    assert list_texts(person) == [BOAT, VAN]


def test_a_merged_repeat_is_outdated_and_erased_with_the_longer_one(person):
    (sold,) = tell(person, "both", "van", "sold").added
    assert list_texts(person) == [SOLD]
    assert [item.outdated for item in person.context("Is my van here?").items if item.text == TEXTS["van"]] == [True]
    assert TEXTS["van"] in [item.text for item in person.plan_erasure(about=sold.id).items]


def test_a_merged_repeat_can_be_restored(person):
    (van,) = tell(person, "both", "van").added
    person.restore(van.id)
    assert list_texts(person) == [BOTH, VAN]


def test_retracting_one_item_does_not_retire_the_whole_list(person, served, monkeypatch):
    monkeypatch.setattr(served.says, "choose", lambda line: "changed A" if line["new"] == NO_BOAT else "none")
    tell(person, "both", "sunk")
    assert list_texts(person) == [BOTH, NO_BOAT]
    assert "a list of which other items still hold" in served.asked[-1][1]["messages"][0]["content"]


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 8))])
def test_newest_remaining_facts_are_current_after_random_undos_and_erasures(tmp_path, served, seed):
    dice = random.Random(seed)
    with open_memory(served, tmp_path) as memory:
        for user in "abc":
            person = memory.for_user(user)
            names = ["due", "nervous", "both", "van", "boat", "may", "june"]
            tell(person, *names)
            for name in dice.sample(names, len(names)):
                take_back(person, name, dice.choice(["undo", "erase"]))
                names.remove(name)
                deadlines = next(([one] for one in ("june", "may") if one in names), ["due", "nervous"])
                vehicles = ["both"] if "both" in names else ["van", "boat"]
                assert {entry.conversation for entry in person.list()} == {*deadlines, *vehicles} & {*names}
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0
