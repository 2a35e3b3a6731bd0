"""Models that pass the hard control questions are trusted, and others are checked. Long answers are shortened."""

import json
import uuid

import pytest

from mnemolog import Memory
from mnemolog.extraction import controls
from tests.support import models
from tests.support.careful_model import CarefulModel, say

pytestmark = pytest.mark.unit
FILLER = " ".join(f"Step {n} is to water the bed before the sun is high." for n in range(25))
OPTIONS = f"You have three options.\n\n1. MySQL. {FILLER}\n2. PostgreSQL. {FILLER}\n3. SQLite. {FILLER}\n\nWhich one?"


@pytest.fixture(scope="module")
def served():
    with models.serving() as model:
        yield model


@pytest.fixture(scope="module")
def memory(served):
    with Memory(":memory:", model="hashing", extract_url=served.url, extract_model="m") as opened:
        yield opened


@pytest.fixture
def person(memory):
    return memory.for_user(uuid.uuid4().hex)


@pytest.fixture
def learn(person, served, monkeypatch):
    monkeypatch.setattr(controls, "_CACHE_SECONDS", -1)  # each test uses a different model with the same name

    def learn_chat(texts, notes, *, is_trusted=True):
        served.reset().says = CarefulModel(notes, changes=[] if is_trusted else [controls._HARD_PAIRS[0]])
        return say(person, "chat", *texts)

    return learn_chat


@pytest.mark.parametrize(("statement", "is_trusted"), [("He put me on sertraline.", False), ("On Zoloft.", True)])
def test_an_erasure_plan_includes_the_message_that_the_model_cites(learn, person, statement, is_trusted):
    texts = ["My doctor is Ivo Marsh at the Linden Clinic.", "What did he prescribe?", statement]
    notes = {statement: "The user's doctor Ivo Marsh at the Linden Clinic prescribed sertraline."}
    (entry,) = learn(texts, notes, is_trusted=is_trusted).added
    assert statement in [item.text for item in person.plan_erasure(about=entry.id).items]


@pytest.mark.parametrize("is_trusted", [True, False])
@pytest.mark.parametrize(
    ("texts", "notes"),
    [
        (["Always add a diagram.", "Whenever you want one."], {"diagram": "The user wants a diagram whenever useful."}),
        (["I just spent $9 on the bus."], {"bus": "The user spent $9 on the bus on 2025-06-02."}),
        (["Which database?", OPTIONS, "We will take the second one."], {"second": "The user chose PostgreSQL."}),
    ],
    ids=["the assistant's words", "a date", "a choice"],
)
def test_only_a_trusted_model_overrides_the_keyword_checks(learn, texts, notes, is_trusted):
    learned = learn(texts, notes, is_trusted=is_trusted)
    assert (len(learned.added), len(learned.dropped)) == (is_trusted, not is_trusted)


def list_answers_read(served):
    lines = [json.loads(line) for question in served.questions for line in question.splitlines()]
    return [line["text"] for line in lines if line["by"] == "assistant" and not line.get("earlier")]


def test_a_long_answer_is_summarized_by_its_outline_and_ending(learn, served):
    learn(["Which database?", OPTIONS, "And how is the second one installed?", OPTIONS], {})
    for answer in list_answers_read(served):
        assert len(answer) < len(OPTIONS) / 3
        assert all(part in answer for part in ("1. MySQL", "2. PostgreSQL", "3. SQLite", "Which one?"))
    assert len(served.asked) == 1


def test_an_outline_prefers_titles_and_has_no_code(learn, served):
    bullets = "- a detail\n" * 30
    learn(["Which?", f"## Redis\n{bullets}```\n# a comment\n```\n## Kafka\n{bullets}{FILLER}"], {})
    assert list_answers_read(served)[0].startswith("## Redis\n## Kafka\n…")


def test_a_short_reply_is_always_read_with_the_whole_answer(learn, served):
    prose = f"{FILLER} Take MySQL, or else PostgreSQL. {FILLER}"
    learn(["Which database?", *[prose, "OK, the second one."] * 5], {})
    assert list_answers_read(served) == [prose] * 5
    assert all(question.endswith('the second one."}') for question in served.questions)
