"""A single model answer never retires a memory, so a model that guesses causes no data loss."""

import asyncio
import json
import random
import uuid

import pytest

from mnemolog import Memory
from mnemolog.extraction import controls
from mnemolog.extraction.confirming import IS_OUTDATED
from mnemolog.extraction.controls import _EASY_PAIRS, _HARD_PAIRS, Controls
from mnemolog.extraction.model import Meter
from mnemolog.extraction.similarity import find_related
from mnemolog.providers.chat_endpoint import open_reader
from mnemolog.settings.settings import Settings
from tests.support import models

pytestmark = pytest.mark.unit
UNRELATED = (
    "The user takes warfarin daily.",
    "The user works as a nurse in Leeds.",
    "The user is allergic to peanuts.",
    "The user's sister Odile is a vet in Ghent.",
)
ALIKE = ("The user likes jazz.", "The user likes blues.", "The user is allergic to pollen.")
MOVE = ("The user lives in Berlin.", "The user moved to Lisbon.")


@pytest.fixture(scope="module")
def model():
    with models.serving() as served:
        yield served


@pytest.fixture(scope="module")
def memory(tmp_path_factory, model):
    folder = tmp_path_factory.mktemp("replacing")
    with Memory(folder, model=Settings().model, extract_url=model.url, extract_model="small") as opened:
        opened.add("Loads the embedding model.", user="first")
        opened.wait_indexed(user="first")
        yield opened


@pytest.fixture
def learn(memory, model, monkeypatch):
    """Learn each fact from a separate chat. `pick` receives each comparison's options and the pair being compared."""
    monkeypatch.setattr(controls, "_CACHE_SECONDS", -1)  # each test uses a different model with the same name

    def learn_facts(facts, pick, after_first=lambda _: None):
        fields = {}

        def answer(request):
            nonlocal fields
            if schema := request.body.get("response_format", {}).get("json_schema"):  # a retry may have no schema
                fields = schema["schema"]["properties"]
            if "memories" in fields:
                body = {"memories": [json.loads(model.questions[-1])["text"]]}
            else:
                body = {name: pick(field["enum"], models.read_pair(request)) for name, field in fields.items()}
            models.said(request, json.dumps(body))

        model.reset().says = answer
        user = uuid.uuid4().hex
        for number, fact in enumerate(facts):
            talk = memory.conversation(str(number), user=user)
            talk.add("user", fact)
            (entry,) = talk.learn().added
            if not number:
                after_first(entry)
        return memory.list(user=user)

    return learn_facts


def list_texts(entries):
    return sorted(entry.text for entry in entries)


def always(*answers):
    return lambda options, _: next((answer for answer in answers if answer in options), options[-1])


def outdate_all_but_the_controls(options, pair):
    if pair is None:
        return "changed A"
    return "outdated" if pair[1] in (*UNRELATED, *MOVE) else options[0]


@pytest.mark.parametrize("answers", [("changed A", "outdated"), ("same A", "same"), ("changed A", "valid")], ids=str)
def test_a_model_that_always_gives_the_same_answer_retires_nothing(learn, answers):
    assert list_texts(learn(UNRELATED + ALIKE, always(*answers))) == sorted(UNRELATED + ALIKE)


@pytest.mark.parametrize("seed", range(3))
def test_a_model_that_answers_at_random_retires_nothing(learn, seed):
    dice = random.Random(seed)
    assert list_texts(learn(UNRELATED + ALIKE, lambda options, _: dice.choice(options))) == sorted(UNRELATED + ALIKE)


def test_a_small_model_is_not_even_offered_an_unrelated_memory(learn, model):
    def pick(options, pair):
        return "outdated" if tuple(pair or ()) in _HARD_PAIRS else outdate_all_but_the_controls(options, pair)

    assert list_texts(learn(UNRELATED[:3], pick)) == sorted(UNRELATED[:3])
    assert not [question for question in model.questions if '"old"' in question]


@pytest.mark.parametrize(
    "change",
    [
        ("The user works as a nurse at the city hospital.", "The user has retired."),
        ("The user rents a flat in Leeds.", "The user emigrated to Canada."),
    ],
    ids=["retired", "emigrated"],
)
def test_a_model_that_passes_the_hard_control_questions_can_replace_a_dissimilar_memory(learn, change):
    def pick(options, pair):
        return "changed A" if pair is None else "outdated" if tuple(pair) == change else options[0]

    assert list_texts(learn(change, pick)) == [change[1]]


def test_the_hard_control_questions_are_not_repeated_for_every_piece(model):
    model.reset().says = lambda request: models.confirm(request, agrees=False)
    reader = open_reader(Settings(extract_url=model.url, extract_model="capable"))
    asker = Controls(reader)
    assert [asyncio.run(asker.is_trusted(Meter())) for _ in range(3)] == [True] * 3
    assert len(model.asked) == len(_HARD_PAIRS)


def test_a_confirmed_change_replaces_a_memory_even_with_no_words_in_common(learn):
    assert list_texts(learn(MOVE, outdate_all_but_the_controls)) == [MOVE[1]]


def test_a_model_that_confuses_similarity_with_change_retires_only_close_matches(learn):
    """Simulate a small model that can only tell unrelated notes apart."""
    illnesses = ("The user has asthma.", "The user has diabetes.")
    degrees = ("The user has a degree in physics.", "The user has a degree in music.")
    drug = ("The user takes metformin daily.", "The user stopped taking metformin.")

    def pick(_, pair):
        return "changed A" if pair is None else "valid" if tuple(pair) in _EASY_PAIRS else "outdated"

    assert list_texts(learn(illnesses, pick)) == sorted(illnesses)
    assert list_texts(learn(degrees, pick)) == sorted(degrees)
    assert list_texts(learn(drug, pick)) == [drug[1]]


@pytest.mark.parametrize("verdict", ["valid", "same", "perhaps", None])
def test_both_memories_stay_unless_the_model_confirms_the_change_for_the_pair(learn, verdict):
    def pick(options, pair):
        return verdict if pair == list(MOVE) else outdate_all_but_the_controls(options, pair)

    assert list_texts(learn(MOVE, pick)) == sorted(MOVE)


def test_a_pinned_memory_stays_and_survives_the_deletion_of_a_later_memory(learn, memory):
    pinned, later = sorted(
        learn(ALIKE[:2], always("changed A", "outdated"), lambda entry: memory.update(entry.id, pinned=True)),
        key=lambda entry: not entry.pinned,
    )
    assert (pinned.text, pinned.pinned, later.pinned) == (ALIKE[0], True, False)
    memory.delete(later.id)
    assert list_texts(memory.list(user=pinned.user)) == [ALIKE[0]]


def test_a_wrongly_replaced_memory_can_be_restored_and_then_outlives_its_successor(learn, memory):
    (successor,) = learn(MOVE, outdate_all_but_the_controls, lambda entry: memory.update(entry.id, pinned=True))
    (old,) = memory.list(user=successor.user, retired=True)
    memory.restore(old.id)
    memory.delete(successor.id)
    assert [(entry.text, entry.pinned) for entry in memory.list(user=successor.user)] == [(MOVE[0], True)]


def test_a_failed_control_question_is_logged(model, caplog):
    model.reset().says = lambda request: models.confirm(request, agrees=True)
    reader = open_reader(Settings(extract_url=model.url, extract_model="stubborn"))
    assert not asyncio.run(Controls(reader).may_answer(IS_OUTDATED, Meter(), is_close=True))
    assert "the model stubborn failed a test question" in caplog.text


def test_related_texts_are_found_by_shared_words_without_an_embedding_model():
    async def no_vectors(_):
        return None

    new = "The user lives in Rome."
    assert asyncio.run(find_related({new: UNRELATED + MOVE}, no_vectors)) == ({(new, MOVE[0])}, set())
