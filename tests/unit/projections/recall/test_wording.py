"""What a turn does in a conversation, and which times it names."""

from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.values.times import from_datetime
from mnemolog.projections.recall.message_table import MessageTable
from mnemolog.projections.recall.topic import read_topic
from mnemolog.projections.recall.wording import Intent, Turn, classify_turn, continue_request

pytestmark = pytest.mark.unit
ZONE = ZoneInfo("America/Los_Angeles")
NOW = datetime(2026, 3, 11, 19, 30, tzinfo=ZONE)  # a Wednesday; the clocks changed on the 8th

TURNS = {
    Intent.GREETING: "hi|Heyyy there!|Good morning, Ada|how are you doing today?|Wie geht's?|hola|Bonne nuit|你好呀|"
    "Olá, tudo bem?|Привет!|こんにちは|Günaydın",  # noqa: RUF001
    Intent.ACKNOWLEDGEMENT: "ok thanks|yes please|👍|Thanks, that's really helpful!|hahaha|hmm okay|Vielen Dank|vale|"
    "d'accord, merci|好的,谢谢|thanks Ada|...|grazie mille|obrigado|ok, спасибо|ありがとうございます|감사합니다",
    Intent.FOLLOW_UP: "and for her?|Make it vegan|What about Tuesday?|Und für sie?|那她呢|ok, who am I?",
    Intent.REQUEST: "Who am I?|tea|What is 17 times 23?|Is Nice worth a visit?|Was soll ich backen?|我对什么过敏|"
    "Thanks! Which wine goes with the fish that I cooked?|Привет, где я живу?",
}


@pytest.mark.parametrize(("intent", "text"), [(kind, one) for kind, all_ in TURNS.items() for one in all_.split("|")])
def test_turns_are_classified(intent, text):
    assert classify_turn(text) is intent


@pytest.mark.parametrize(
    ("earlier", "query", "searched"),
    [
        ([], "yes please", None),
        (["Bake a cake", "Shall I?"], "yes please", "Bake a cake"),
        (["Bake a cake", "Here.", "Make it vegan", "Here.", "ok", "More?"], "go on", "Bake a cake\nMake it vegan"),
        (["Bake a cake", "Which kind?"], "Lemon", "Bake a cake\nLemon"),
        (["Bake a cake", "Here.", "and for her?"], "and for her?", "Bake a cake\nand for her?"),
        (["Bake a cake", "Here."], "good morning", None),
        (["Bake a cake", "Here.", "hi", "Hello."], "ok", None),
        (["Bake a cake", "Here."], "Where is my bicycle?", "Where is my bicycle?"),
    ],
)
def test_a_follow_up_is_searched_with_its_request(earlier, query, searched):
    assert continue_request(query, [Turn(text, bool(n % 2)) for n, text in enumerate(earlier)]) == searched


def read(query):
    return read_topic(MessageQuestion(query, now=NOW), MessageTable())


@pytest.mark.parametrize(
    ("first", "days", "queries"),
    [
        ("2026-03-11", 1, "What did we discuss today?|Worüber haben wir heute gesprochen?|我们今天聊了什么"),
        ("2026-03-10", 1, "What did we decide yesterday?|¿De qué hablamos ayer?|De quoi avons-nous parlé hier ?"),
        ("2026-03-09", 1, "What did I say the day before yesterday?|Was habe ich vorgestern gesagt?|前天我说了什么"),
        ("2026-03-08", 1, "What did I say 3 days ago?|Qu'ai-je dit il y a trois jours ?|三天前我们聊了什么"),
        ("2026-03-07", 1, "What came up last Saturday?|What did I say on Saturday?|¿Qué dije el sábado pasado?"),
        ("2026-03-03", 1, "What did I say on Tuesday last week?|上周二我们聊了什么"),
        ("2026-03-02", 7, "Recap last week's chats|Was haben wir letzte Woche besprochen?|上周我们聊了什么"),
        ("2026-03-07", 2, "What did we talk about last weekend?|上周末我们聊了什么"),
        ("2026-03-04", 8, "What did we discuss in the last 7 days?|What did we cover in the past week?"),
        ("2026-02-01", 28, "What did we discuss last month?|¿Qué hablamos el mes pasado?|上个月我们聊了什么"),
        ("2025-05-12", 1, "What did we discuss on May 12th?|What did I say on Monday, 12 May?"),
        ("2025-05-12", 1, "5月12日我们聊了什么|我们2025-05-12聊了什么|五月十二号我说了什么"),
        ("2025-05-12", 1, "Was habe ich am 12.5.2025 gesagt?|¿Qué dije el 12 de mayo?|Qu'ai-je dit le 12 mai 2025 ?"),
        ("2026-03-03", 3, "What did we discuss between March 3 and March 5?|Recap our chats from 3 March to 5 March"),
        ("2026-03-03", 3, "Was habe ich vom 3. März bis 5. März gesagt?|从3月3日到3月5日我们聊了什么"),
        ("2026-03-09", 2, "What did I say between Monday and yesterday?|¿Qué dije desde el lunes hasta ayer?"),
    ],
)
def test_a_time_without_another_subject_selects_its_days_in_the_zone(first, days, queries):
    edges = [date.fromisoformat(first) + timedelta(count) for count in (0, days)]
    period = tuple(from_datetime(datetime(day.year, day.month, day.day, tzinfo=ZONE)) for day in edges)
    for query in queries.split("|"):
        assert read(query)[1:] == ([period], True), query


@pytest.mark.parametrize(
    "query", ["What did I say since Monday?", "Was habe ich seit Montag gesagt?", "Qu'ai-je dit depuis lundi ?"]
)
def test_since_lasts_until_now(query):
    assert read(query)[1:] == ([(from_datetime(datetime(2026, 3, 9, tzinfo=ZONE)), from_datetime(NOW) + 1)], True)


def test_two_days_that_are_only_listed_leave_out_those_between():
    assert len(read("What did we discuss on March 3 and March 5?").periods) == 2


@pytest.mark.parametrize("query", ["What did I say about my bike yesterday?", "What should I do today?"])
def test_with_a_subject_or_a_look_ahead_a_time_is_a_hint(query):
    topic = read(query)
    assert (len(topic.periods), topic.selects) == (1, False)


@pytest.mark.parametrize(
    "query", ["May I ask?", "Was ist hier los?", "What is on next Monday?", "on 30 February", "in 2023-00", "0 May"]
)
def test_other_words_name_no_day(query):
    assert all(end - start > from_datetime(datetime(1970, 2, 1, tzinfo=UTC)) for start, end in read(query).periods)
