"""An answer repeats a statement if their shared words are too rare for chance, in any script and in linear time."""

import subprocess
import sys

import pytest

from mnemolog.projections.words.phrases import Phrase
from mnemolog.projections.words.rarity import Habits, detect_language
from mnemolog.projections.words.repeats import Reply, list_statements
from mnemolog.projections.words.telling import find_telling_words, spell_words

pytestmark = pytest.mark.unit


def find_shared_words(statement, answer, question="", habits=None, *, reversible=False):
    matches = Reply(answer, question, "ann").find_matches(list_statements(statement), habits or Habits())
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
def test_a_rare_word_makes_an_echo_and_an_everyday_word_does_not(statement, echo, words, innocent):
    assert find_shared_words(statement, echo) == words
    assert find_telling_words(statement) & find_telling_words(innocent)
    assert find_shared_words(statement, innocent) == []


def test_a_word_that_the_person_always_uses_is_not_rare():
    statement, answer = "Please rebase the branch onto main today.", "I will rebase it after the review of the tests."
    habits = Habits()
    for number in range(50):
        habits.add_earlier(f"Rebase number {number}.")
    assert (find_shared_words(statement, answer), find_shared_words(statement, answer, habits=habits)) == (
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
        ("What is the blood type?", "What is my blood type?", "Your blood type is A.", False),
        ("Go on.", "Where do I go?", "Go left.", False),
    ],
)
def test_only_what_can_be_reversed_takes_a_confirmation(statement, question, answer, confirms):
    assert bool(find_shared_words(statement, answer, question, reversible=True)) is confirms
    assert find_shared_words(statement, answer, question) == []


def test_a_language_is_known_by_its_commonest_words():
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
from mnemolog.projections.words import rarity
assert "wordfreq" not in sys.modules
rarity.Habits().measure_rarity("問題", "zh")
assert rarity._load_rarities.cache_info().currsize == 1 and not {"jieba", "MeCab"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(
    ("phrase", "text", "is_in"),
    [
        ('say "open sesame"', "Say «\u00a0open\n\tsesame\u00a0»", True),
        ("don't", "DON\u00b4T", True),
        ("密码是芝麻", "密码\n是芝麻", True),
        (" cat ", '"a" cat sat', True),
        (" cat ", "concatenate", False),
        ("the rapist", "therapist", False),
    ],
)
def test_a_phrase_ignores_layout_but_not_the_borders_of_words(phrase, text, is_in):
    assert Phrase(phrase).is_in(text) is is_in


@pytest.mark.timeout(60)
@pytest.mark.parametrize("unit", ["7", "a", " ", "\\", "'", "-"])
def test_a_long_run_is_read_at_all(unit):
    """In quadratic time, each of these would take minutes."""
    text = f"zebra77 {unit * (200_000 // len(unit))}x"
    assert find_shared_words(text, text)
    assert not Phrase("hunter2").is_in_json(text)
