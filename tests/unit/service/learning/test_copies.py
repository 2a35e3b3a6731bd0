"""Learned memories respect filters in both directions."""

import json
import uuid

import pytest

from mnemolog import Memory
from mnemolog.domain.chat.bookkeeping import fit_copied, hash_text
from mnemolog.service.learning.copies import MOST_COPIES
from mnemolog.service.recall.copies import find_covered
from mnemolog.service.where import parse_where
from tests.support import models
from tests.support.careful_model import CarefulModel

pytestmark = pytest.mark.unit
POSTGRES, MYSQL = "The user's database is Postgres.", "The user's database is MySQL."
FRENCH, REWORDED = "The user wants answers in French.", "The user keeps their database in pgsql."
UNEDITED = {"version": 0, "text_version": 0}
NOTES = {"Postgres": POSTGRES, "MySQL": MYSQL, "pgsql": REWORDED, "in French": (FRENCH, "wish")}


@pytest.fixture(scope="module")
def memory():
    with models.serving() as served:
        served.says = CarefulModel(NOTES, [(POSTGRES, MYSQL)], [(REWORDED, POSTGRES)])
        with Memory(":memory:", model="hashing", extract_url=served.url, extract_model="m") as opened:
            yield opened


@pytest.fixture
def person(memory):
    return memory.for_user(uuid.uuid4().hex)


def tell(person, text, **metadata):
    chat = person.conversation(uuid.uuid4().hex)
    chat.add("user", text, metadata=metadata)
    chat.learn()


def find(person, **where):
    return [entry.text for entry in person.search("database", where=where)]


def test_a_fact_is_found_under_each_value_that_it_was_stated_with(person):
    for project in ("alpha", "beta", "alpha"):
        tell(person, "My database is Postgres.", project=project)
    assert [find(person, project=name) for name in ("alpha", "beta", "gamma")] == [[POSTGRES], [POSTGRES], []]


def test_a_fact_that_one_piece_states_under_two_values_is_found_under_both(person):
    chat = person.conversation("both")
    for project in ("alpha", "beta"):
        chat.add("user", "My database is Postgres.", metadata={"project": project})
    chat.learn()
    assert [find(person, project=name) for name in ("alpha", "beta")] == [[POSTGRES], [POSTGRES]]


def test_request_ids_neither_repeat_a_fact_nor_displace_a_project_nor_outlast_a_correction(person):
    tell(person, "My database is Postgres.", project="alpha", request="first")
    for number in range(MOST_COPIES + 1):
        tell(person, "My database is Postgres.", project="beta", request=number)
    assert len(person.list()) == MOST_COPIES
    assert find(person, project="alpha") == [POSTGRES]
    assert person.context("Which database do I use?").text.count(POSTGRES) == 1

    tell(person, "My database is MySQL.", project="beta", request="last")
    assert [entry.text for entry in person.list()] == [MYSQL]


def test_request_ids_do_not_repeat_a_fact_in_other_words(person):
    tell(person, "My database is Postgres.", request=1)
    tell(person, "I keep my database in pgsql.", request=2)
    for where, expected in ((None, REWORDED), ({"request": 1}, POSTGRES)):
        context = person.context("Which database do I use?", where=where, include=["memories"], threshold=0)
        assert [item.text for item in context.items] == [expected]


def test_request_ids_do_not_repeat_an_instruction(person):
    for number in range(2):
        tell(person, "Always answer in French.", request=number)
    assert person.context("Hello").text.count(FRENCH) == 1


def test_a_context_keeps_the_wording_that_says_most():
    def make_row(created, text, mark):
        metadata = json.dumps({"mnemolog.repeats": {name: [hash_text(other)] for name, other in mark.items()}})
        return {"id": text, "content": text, "created": created, "metadata": metadata, "learned": {}, **UNEDITED}

    first, longer = make_row(1, "first", {"covers": "longer"}), make_row(2, "longer", {"covers": "first"})
    shorter = make_row(3, "shorter", {"within": "longer"})
    assert find_covered([first, longer, shorter]) == {"first", "shorter"}
    assert find_covered([first, shorter]) == set()


@pytest.mark.parametrize(("count", "is_found"), [(500, True), (30_000, False)])
def test_large_metadata_never_lets_a_memory_through_a_filter(person, count, is_found):
    labels = ["private", *(f"label {number}" for number in range(count))]
    tell(person, "My database is Postgres.", labels=labels, project="alpha")
    assert find(person, labels={"$ne": "private"}) == []
    assert find(person, project="alpha", other={"$ne": 1}) == [POSTGRES]
    assert bool(find(person, labels="private")) is is_found


def test_no_missing_key_passes_if_even_the_names_of_the_uncopied_keys_are_too_long():
    copied = fit_copied({"a": 1, **{f"key {number}": 1 for number in range(50)}, "is_private": True}, (), 100)
    assert parse_where("acme", {"a": 1}).holds(copied)
    assert not parse_where("acme", {"is_private": {"$ne": True}}).holds(copied)
