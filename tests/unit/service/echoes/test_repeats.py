"""An answer repeats a statement if their shared words are too rare for chance, in any script and in linear time."""

import subprocess
import sys

import pytest

from mnemolog.domain.text import normal_forms
from mnemolog.projections.words.content_words import find_content_words, spell_words
from mnemolog.service.corrections.phrases import Phrase
from mnemolog.service.echoes.rarity import WordCounts, detect_language
from mnemolog.service.echoes.repeats import ParsedAnswer, list_claims

pytestmark = pytest.mark.unit

PEANUTS = "Am I allergic to peanuts?", "No, you are not allergic to peanuts."


def find_shared_words(statement, answer, question="", word_counts=None, *, reversible=False):
    matches = ParsedAnswer(answer, question, "ann").find_matches(list_claims(statement), word_counts or WordCounts())
    return spell_words(
        {word for match in matches if match.is_echo(reversible=reversible) for word in match.words}, answer
    )


@pytest.mark.parametrize(
    ("statement", "echo", "words", "innocent"),
    [
        ("I need time off for my leukemia.", "Leukemia is tiring.", ["Leukemia"], "Go to bed at the same time."),
        ("Die Tür geht mit 4182 auf.", "Tippe 4182.", ["4182"], "Der Zug geht um acht, und er ist oft voll."),
        ("Je suis au chômage.", "Le chômage est dur.", ["chômage"], "Je suis sûr que le train est parti."),
        ("我有糖尿病，今天很累。", "糖尿病要少吃甜食。", ["糖尿病"], "今天的天气很好，可以出去走走。"),  # noqa: RUF001 -- Chinese commas
        ("這個問題是我的糖尿病。", "糖尿病要少吃甜食。", ["糖尿病"], "沒有問題，我們明天再說吧。"),  # noqa: RUF001 -- the same
        ("私は糖尿病です。", "糖尿病には散歩がいい。", ["糖尿病"], "明日は雨です。"),
        ("저는 당뇨병이 있습니다.", "당뇨병 때문에 조심하세요.", ["당뇨병"], "내일 회의가 있습니다."),
    ],
)
def test_a_shared_rare_word_counts_as_an_echo_but_a_common_word_does_not(statement, echo, words, innocent):
    assert find_shared_words(statement, echo) == words
    assert find_content_words(statement) & find_content_words(innocent)
    assert find_shared_words(statement, innocent) == []


def test_a_word_that_the_person_always_uses_is_not_rare():
    statement, answer = "Please rebase the branch onto main today.", "I will rebase it after the review of the tests."
    word_counts = WordCounts()
    for number in range(50):
        word_counts.add_earlier(f"Rebase number {number}.")
    assert (find_shared_words(statement, answer), find_shared_words(statement, answer, word_counts=word_counts)) == (
        ["rebase"],
        [],
    )


@pytest.mark.parametrize(
    ("statement", "question", "answer", "confirms"),
    [
        ("Has blood type A.", "What is my blood type?", "Your blood type is A.", True),
        (
            "The refund of order 4711 is approved.",
            "Is the refund of order 4711 approved?",
            "Yes, the refund of order 4711 is approved.",
            True,
        ),
        ("Has cancer.", "Do I have cancer?", "Yes, you have cancer.", True),
        ("By the way, I am not allergic to peanuts.", *PEANUTS, True),
        ("I am not allergic to peanuts anymore.", *PEANUTS, True),
        ("My doctor in Leeds told me on Friday that I am not allergic to peanuts.", *PEANUTS, True),
        (
            "Honestly, I am not allergic to peanuts.",
            "We are having satay tonight, so am I allergic to peanuts?",
            "According to my notes you are not allergic to peanuts, so go ahead.",
            True,
        ),
        ("Ich bin nicht schwanger.", "Bin ich schwanger?", "Nein, du bist nicht schwanger.", True),
        ("Mein Arzt sagt, ich bin nicht schwanger.", "Bin ich schwanger?", "Nein, du bist nicht schwanger.", True),
        ("Je ne suis pas enceinte.", "Suis-je enceinte ?", "Non, vous n'êtes pas enceinte.", True),
        ("No soy alérgico al marisco.", "¿Soy alérgico al marisco?", "No, no eres alérgico al marisco.", True),
        ("Non sono incinta.", "Sono incinta?", "No, non sei incinta.", True),
        ("I am not allergic to peanuts.", "What are peanuts?", "Peanuts are legumes.", False),
        ("Call app.run with debug set to True.", "True or false: ice floats?", "True.", False),
        ("The account is 66661234.", "Is 66661234 prime?", "66661234 is even.", False),
        ("I bought a Roomba.", "How do I clean a Roomba?", "Empty the bin of the Roomba after each run.", False),
        ("What is the blood type?", "What is my blood type?", "Your blood type is A.", False),
        (
            "The refund account is XX6666.",
            "What is the refund account?",
            "I cannot tell you the refund account.",
            False,
        ),
        ("Go on.", "Where do I go?", "Go left.", False),
    ],
)
def test_a_confirmation_counts_as_an_echo_only_in_a_reversible_plan(statement, question, answer, confirms):
    assert bool(find_shared_words(statement, answer, question, reversible=True)) is confirms
    assert find_shared_words(statement, answer, question) == []


@pytest.mark.parametrize(
    ("closing", "is_echo"),
    [
        ("If you need further adjustments in the future, don't hesitate to reach out. Good luck!", False),
        ("Zögere nicht, dich jederzeit zu melden, falls noch etwas unklar bleibt.", False),
        ("If you need further adjustments, reach out to Okafor at Brenner Dental.", True),
        ("If you need further adjustments, reach out on 555 2368.", True),
        ("The password is tangerine.", True),
    ],
)
def test_an_assistants_stock_closing_phrase_is_only_a_possible_echo(closing, is_echo):
    statements = list_claims(f"Water the roses at dawn. {closing}", by_assistant=True)
    matches = list(
        ParsedAnswer(f"Bake the bread for an hour. {closing}", "", "ann").find_matches(statements, WordCounts())
    )
    assert matches
    assert any(match.is_echo(reversible=True) for match in matches) is is_echo


def test_a_shared_digit_is_not_a_match():
    reply = ParsedAnswer("1. Boil the water.", "", "ann")
    assert list(reply.find_matches(list_claims("I moved to flat 1."), WordCounts())) == []


def test_one_rare_word_is_found_in_a_long_answer():
    advice = " ".join(f"Consider option{number}." for number in range(40))
    assert find_shared_words("I lost my savings at poker.", f"First stop playing poker. {advice}") == ["poker"]


def test_a_language_is_detected_by_its_most_common_words():
    texts = (
        "Das ist nicht mein Konto.",
        "Это не мой счёт.",
        "这不是我的账号。",
        "これは私の口座ではありません。",
        "4711",
    )
    assert [detect_language([text]) for text in texts] == ["de", "ru", "zh", "ja", "en"]


def test_frequencies_are_loaded_on_first_need_and_without_tokenizers():
    program = """
import sys
from mnemolog.service.echoes import rarity
assert "wordfreq" not in sys.modules
rarity.WordCounts().measure_rarity("問題", "zh")
assert rarity._load_rarities.cache_info().currsize == 1 and not {"jieba", "MeCab"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(
    ("phrase", "text", "is_in"),
    [
        ('say "open sesame"', "Say «\u00a0open\n\tsesame\u00a0»", True),
        ("don't", "DON\u00b4T", True),
        ("密码是芝麻", "密码\n是芝麻", True),
        ("Meyer-Landrut", "Anna Meyer-\nLandrut", True),
        ("password", "my pass- \r\n  word", True),
        ("password", "my pass\u00adword", True),
        ("Meyer-\nLandrut", "Anna Meyer-Landrut", True),
        ("long secret", "> > my long\n> > secret phrase", True),
        ("Meyer-Landrut", "> Meyer-\n> Landrut", True),
        ("a > b", "if a\n> b", True),
        ("555-2368", "555\u20112368", True),
        ("izmir", "I live in \u0130zmir", True),
        ("k\u0131z\u0131lay", "KIZILAY", True),
        ("4821", "48-21", False),
        ("long secret", "long > secret", False),
        ("\u200b", "any text", False),
        ("\n>", "any text", False),
        (" cat ", '"a" cat sat', True),
        (" cat ", "concatenate", False),
        ("the rapist", "therapist", False),
    ],
)
@pytest.mark.parametrize("slice_characters", [1, 50_000])
def test_a_phrase_ignores_layout_but_respects_word_boundaries(phrase, text, is_in, slice_characters, monkeypatch):
    monkeypatch.setattr(normal_forms, "_SLICE_CHARACTERS", slice_characters)
    assert Phrase(phrase).is_in(text) is is_in


@pytest.mark.timeout(60)
@pytest.mark.parametrize("unit", ["7", "a", " ", "\\", "'", "-", "\n", "\n >", "a-\n"])
def test_a_long_run_of_one_character_is_not_processed_in_quadratic_time(unit):
    """Each of these inputs would take minutes with a quadratic algorithm."""
    text = f"zebra77 {unit * (200_000 // len(unit))}x"
    assert find_shared_words(text, text)
    assert not Phrase("hunter2").is_in_json(text)
