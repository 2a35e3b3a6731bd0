"""A learned memory contains only what the user said, whatever the model returns."""

import asyncio
import json
from datetime import UTC

import pytest

from mnemolog.extraction.dating import choose_date
from mnemolog.extraction.model import Meter, ModelReader
from mnemolog.extraction.pieces import TranscriptLine
from mnemolog.extraction.reading import PieceReader

pytestmark = pytest.mark.unit


class OneNote:
    """A model that returns one sentence and the line that it cites."""

    def __init__(self, text, event):
        self.answer = json.dumps({"memories": [{"text": text, "event": event}]})

    async def complete(self, *_, **__):
        return self.answer


def is_stored(chat, sentence, event):
    """Return whether the sentence is stored. In `chat`, user and assistant turns alternate, separated by `|`."""
    lines = [
        TranscriptLine(nth, "assistant", text)
        if nth % 2
        else TranscriptLine(nth, "user", text, date=choose_date(text, 0, UTC))
        for nth, text in enumerate(chat.split(" | "))
    ]
    reader = PieceReader(reader=ModelReader(OneNote(sentence, event), "small", 6_000), meter=Meter())
    (extracted,) = asyncio.run(reader.read(lines)).sentences
    assert extracted.dropped in {None, "unsupported"}
    return not extracted.dropped


@pytest.mark.parametrize(
    ("chat", "sentence", "event"),
    [
        ("What is the capital of Peru? | Lima.", "The assistant answers that Lima is the capital.", 1),
        ("I like tea. | Tea is good.", "The assistant likes tea.", 0),
        ("I have a cold. | Rest, and drink ginger tea.", "The user drinks ginger tea for a cold.", 0),
        ("I run a lot. | I teach yoga. | How long have you been teaching yoga?", "The user teaches yoga.", 2),
        ("Hi. | I teach yoga. | Wow, your yoga must be calming.", "The user does yoga.", 2),
        ("I lost my job as a banker. | I lost my job at Acme.", "The user lost a job as a banker at Acme.", 0),
        ("I study law. | I study at the university of Leeds.", "The user studies law in Leeds.", 0),
        ("Hi. | I keep bees. | That is nice.", "The user keeps bees.", 2),
        ("Hi. | I keep bees. | Good for you!", "The user keeps bees.", 2),
        ("Ich koche gern. | Ich wohne in Graz und koche auch.", "Der Nutzer wohnt in Graz und kocht gern.", 0),
    ],
)
def test_a_fact_stated_only_by_the_other_speaker_is_dropped(chat, sentence, event):
    assert not is_stored(chat, sentence, event)


@pytest.mark.parametrize(
    ("chat", "sentence"),
    [
        ("Is green tea all right? | Yes.", "The user drinks green tea in moderation."),
        ("is green tea all right", "The user drinks green tea."),
        ("Can I drink coffee at night?", "The user drinks coffee at night."),
        ("I have a cold. Is green tea all right?", "The user drinks green tea for a cold."),
        ("Hello! What is the capital of Peru?", "The user asks about the capital of Peru."),
        ("Can dogs eat grapes?", "The user owns a pet."),
        ("Ist Kaffee gesund?", "Der Nutzer trinkt jeden Morgen Kaffee."),
    ],
)
def test_a_question_is_not_stored_as_a_fact(chat, sentence):
    assert not is_stored(chat, sentence, 0)


@pytest.mark.parametrize(
    ("chat", "sentence"),
    [
        ("I cycle to work.", "The user cycles to work on March 5, 2025."),
        ("I cycle to work.", "The user cycles to work from 1999-04-07."),
        ("I love the songs of Nina Simone.", "The user listens to Nina Simone on Sundays."),
        ("I heard Nina Simone today.", "The user listens to Nina Simone every Thursday."),
    ],
)
def test_a_fact_with_an_invented_time_is_dropped(chat, sentence):
    assert not is_stored(chat, sentence, 0)


@pytest.mark.parametrize(
    ("chat", "sentence", "is_kept"),
    [
        ("I am a fan of Juventus, in Italy.", "The user is a fan of the Italian team Lazio.", False),
        ("I am a fan of a historic team.", "The user is a fan of the team Torino.", False),
        ("I work as a nurse.", "The user works as a nurse in Boston.", False),
        ("I am a fan of Juventus, in Italy.", "The user is a fan of the Italian team Juventus.", True),
        ("i moved to sao paulo with my dog", "The user moved to São Paulo.", True),
        ("I was born and raised in Poland.", "The user is Polish, born and raised.", True),
        ("I was born and raised in Poland.", "The user is Portuguese, born and raised.", False),
        ("i am a nurse from the netherlands", "The user is a Dutch nurse.", True),
        ("I am a French nurse.", "The user is a nurse from France.", True),
        ("I am a nurse from the U.S.", "The user is an American nurse.", True),
        ("I am a nurse, like all of us.", "The user is an American nurse.", False),
        ("I live in NYC.", "The user lives in New York.", True),
        ("I live in NYC.", "The user lives in New Orleans.", False),
        ("I study at the Massachusetts Institute of Technology.", "The user studies at MIT.", True),
        ("I have two cats.", "The user has 2 cats.", True),
        ("I marry in Jan.", "The user marries in January.", True),
        ("Ich wohne in Wien, bei Anna.", "The user lives in Vienna with Anna.", True),
        ("Ich fahre Rad und höre The Cure.", "Der Nutzer fährt Fahrrad und hört The Cure.", True),
    ],
)
def test_a_name_is_stored_only_if_it_appears_in_the_chat(chat, sentence, is_kept):
    assert is_stored(chat, sentence, 0) is is_kept


@pytest.mark.parametrize(
    ("chat", "sentence", "event"),
    [
        ("I'm allergic to peanuts. What can I bake? | Try a cake.", "The user is allergic to peanuts and bakes.", 0),
        ("I love Joan Crawford. | Joan Crawford is iconic.", "The user loves Joan Crawford.", 1),
        (
            "Hi. | Are you allergic to any medicine? | Penicillin.",
            "The user is allergic to the medicine penicillin.",
            2,
        ),
        ("Hi. | Do you keep bees? | Yes.", "The user keeps bees.", 2),
        ("We need a database. | I suggest Postgres. | OK, let's do that.", "The user chose Postgres.", 2),
        ("Hi. | I keep bees. | Me too!", "The user keeps bees.", 2),
        ("What can I cook for my vegan daughter Mia?", "The user's daughter Mia is vegan.", 0),
        ("I am allergic to nuts, what can I bake?", "The user has a nut allergy.", 0),
        ("Was backe ich bei meiner Allergie gegen Mandeln?", "Der Nutzer hat eine Allergie gegen Mandeln.", 0),
        ("I am an assistant professor.", "Assistant professor.", 0),
        ("have two kids", "The user has two kids.", 0),
        ("You should always answer in French.", "The user wants answers in French.", 0),
        ("I swim on Mondays.", "The user swims every Monday.", 0),
        ("I was born in 1990.", "The user was born in 1990.", 0),
        ("I see the dentist tomorrow.", "The user sees the dentist on Friday, 2 January 1970.", 0),
        ("I have an exam. | When? | It is tomorrow.", "The user has an exam on 1970-01-02.", 0),
        ("Montags schwimme ich in Graz.", "The user swims in Graz on Mondays.", 0),
    ],
)
def test_facts_that_the_user_states_or_confirms_are_stored(chat, sentence, event):
    assert is_stored(chat, sentence, event)


@pytest.mark.parametrize("date", ["2025-06-10", "10.06.2025", "June 10th, 2025", "Tuesday, 10 June 2025"])
def test_a_date_derived_from_the_users_words_is_stored_even_if_the_assistant_states_it(date):
    chat = "I see the dentist tomorrow. | That is Tuesday, June 10th, 2025, or 10.06.2025."
    assert is_stored(chat, f"The user sees the dentist on {date}.", 0)
    assert not is_stored(chat.replace(" tomorrow", ""), f"The user sees the dentist on {date}.", 0)


@pytest.mark.parametrize(
    ("text", "is_dated"),
    [
        ("I cycle to work every day.", False),
        ("I live in Lisbon now.", False),
        ("I swim on Sundays.", False),
        ("I see the dentist tomorrow.", True),
        ("My exam is next Tuesday.", True),
        ("I move in a couple of weeks.", True),
        ("I married two years ago.", True),
        ("My flight is on the 5th.", True),
        ("Ich gehe morgen zum Zahnarzt.", True),
        ("내일 치과에 가요.", True),
    ],
)
def test_english_text_gets_a_date_hint_only_if_it_mentions_a_time(text, is_dated):
    assert choose_date(text, 0, UTC) == ("1970-01-01 Thursday" if is_dated else None)
