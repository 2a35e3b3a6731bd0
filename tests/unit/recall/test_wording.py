"""Tests for classifying a turn and for parsing the time periods that it mentions."""

from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.values.times import from_datetime
from mnemolog.projections.messages.table import MessageTable
from mnemolog.recall.language.wording import is_small_talk
from mnemolog.recall.planning.thread import Turn, find_thread
from mnemolog.recall.planning.topic import read_topic

pytestmark = pytest.mark.unit
ZONE = ZoneInfo("America/Los_Angeles")
NOW = datetime(2026, 3, 11, 19, 30, tzinfo=ZONE)  # a Wednesday; the clocks changed on the 8th

SMALL_TALK = (
    "hi|Heyyy there!|Good morning, Ada|how are you doing today?|Wie geht's?|hola|Bonne nuit|你好呀|"
    "Olá, tudo bem?|Привет!|こんにちは|Günaydın|"  # noqa: RUF001
    "ok thanks|yes please|👍|Thanks, that's really helpful!|hahaha|hmm okay|Vielen Dank|vale|"
    "d'accord, merci|好的,谢谢|thanks Ada|...|grazie mille|obrigado|ok, спасибо|ありがとうございます|감사합니다|"
    "お疲れ様でした。|よろしくお願いします|なるほど、そうですね。|お元気ですか?|いつもお世話になっております|"
    "안녕하세요!|네, 알겠습니다|수고하셨습니다|정말 고마워요 ㅎㅎ|잘 지냈어?"
)
REQUESTS = (
    "and for her?|Make it vegan|What about Tuesday?|Und für sie?|那她呢|ok, who am I?|"
    "Who am I?|tea|What is 17 times 23?|Is Nice worth a visit?|Was soll ich backen?|我对什么过敏|"
    "Thanks! Which wine goes with the fish that I cooked?|Привет, где я живу?|"
    "はい、犬がいます|いいお店はありますか|ありがとう。娘の名前は?|네 이름이 뭐야?|아이가 아파요|감사 보고서 써 줘"
)
LONG = "We will be six people in total, and two of them are still children"


def test_small_talk_is_distinguished_from_requests():
    assert [text for text in SMALL_TALK.split("|") if not is_small_talk(text)] == []
    assert [text for text in REQUESTS.split("|") if is_small_talk(text)] == []


@pytest.mark.parametrize(
    ("earlier", "query", "thread"),
    [
        ([], "yes please", []),
        (["Bake a cake", "Shall I?"], "yes please", ["Bake a cake"]),
        (["Bake a cake", "Here.", "Make it vegan", "Here.", "ok", "More?"], "go on", ["Bake a cake", "Make it vegan"]),
        (["Bake a cake", "Here.", "and for her?"], "and for her?", ["Bake a cake"]),
        (["Bake a cake", "When?", "Evening is good", "Shall I?"], "Good morning! Please continue.", ["Bake a cake"]),
        (["Bake a cake", "For how many? I need to know."], LONG, ["Bake a cake"]),
        (["Bake a cake", "Here."], LONG, []),
        (["Bake a cake", "Here.", LONG, "Noted."], "Lemon", [LONG]),
        (["Bake a cake", "For how many?", LONG, "Noted."], "Lemon", ["Bake a cake", LONG]),
        ([text for step in "abcdef" for text in (f"step {step}", "Done.")], "ok", [f"step {step}" for step in "cdef"]),
    ],
)
def test_a_short_turn_or_a_reply_to_a_question_continues_the_previous_thread(earlier, query, thread):
    assert find_thread(query, [Turn(text, bool(n % 2)) for n, text in enumerate(earlier)]) == thread


def read(query, days=400):
    """Parse a query for a user who has sent a message on each of the last `days` days."""
    times = [from_datetime(NOW - timedelta(back)) for back in range(days)]
    table = MessageTable()
    row = {"role": "USER", "content": "tea", "group": "chat"}
    table.extend([row | {"id": str(n), "ordinal": n, "number": n, "created": time} for n, time in enumerate(times)])
    return read_topic(MessageQuestion(query, now=NOW), table)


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
        ("2025-05-22", 1, "What did we discuss on May twenty-second?|What did I say on the twenty second of May?"),
        ("2025-05-12", 1, "5月12日我们聊了什么|我们2025-05-12聊了什么|五月十二号我说了什么"),
        ("2025-05-12", 1, "Was habe ich am 12.5.2025 gesagt?|¿Qué dije el 12 de mayo?|Qu'ai-je dit le 12 mai 2025 ?"),
        ("2026-03-11", 1, "今日は何を話しましたか|오늘 무슨 얘기 했지?"),
        ("2026-03-10", 1, "昨日は何について話しましたか|きのう何話したっけ|어제 우리 무슨 이야기를 했나요?"),
        ("2026-03-10", 1, "What did we decide yesterday about 김치?"),
        ("2026-03-09", 1, "一昨日は何を話した?|그저께 내가 뭐라고 했지?"),
        ("2026-03-08", 1, "3日前に何を話しましたか|3일 전에 무슨 얘기 했어?|大前天我们聊了什么"),
        ("2026-03-03", 1, "先週の火曜日に何を話した?|지난주 화요일에 무슨 얘기 했지?"),
        ("2026-03-02", 7, "先週の会話をまとめて|지난주 대화 요약해 줘"),
        ("2026-02-23", 7, "上上周我们聊了什么|先々週は何を話した?|지지난주에 무슨 얘기 했지?"),
        ("2026-02-23", 7, "What did we discuss the week before last?|Was haben wir vorletzte Woche besprochen?"),
        ("2026-02-24", 1, "上上周二我们聊了什么"),
        ("2026-02-01", 28, "先月は何を話しましたか|지난달에 무슨 얘기 했어?"),
        ("2025-05-12", 1, "5月12日に何を話しましたか|2025년 5월 12일에 무슨 얘기 했지?|2025. 5. 12. 대화 요약해 줘"),
        ("2026-03-03", 3, "3月3日から3月5日まで何を話した?|3월 3일부터 3월 5일까지 무슨 얘기 했지?"),
        ("2026-03-03", 3, "What did we discuss between March 3 and March 5?|Recap our chats from 3 March to 5 March"),
        ("2026-03-03", 3, "Was habe ich vom 3. März bis 5. März gesagt?|从3月3日到3月5日我们聊了什么"),
        ("2026-03-09", 2, "What did I say between Monday and yesterday?|¿Qué dije desde el lunes hasta ayer?"),
    ],
)
def test_a_query_with_only_a_time_selects_those_days_in_the_callers_time_zone(first, days, queries):
    edges = [date.fromisoformat(first) + timedelta(count) for count in (0, days)]
    period = tuple(from_datetime(datetime(day.year, day.month, day.day, tzinfo=ZONE)) for day in edges)
    for query in queries.split("|"):
        assert read(query)[:2] == ([period], True), query


@pytest.mark.parametrize(
    "query", ["What did I say since Monday?", "Was habe ich seit Montag gesagt?", "Qu'ai-je dit depuis lundi ?"]
)
def test_a_period_with_since_extends_to_now(query):
    assert read(query)[:2] == ([(from_datetime(datetime(2026, 3, 9, tzinfo=ZONE)), from_datetime(NOW) + 1)], True)


def test_two_listed_days_exclude_the_days_between_them():
    assert len(read("What did we discuss on March 3 and March 5?").periods) == 2


@pytest.mark.parametrize(
    "query", ["Where did I hike yesterday?", "What should I do today?", "Remind me what I need to do today"]
)
def test_a_time_is_only_a_ranking_hint_if_the_query_has_a_subject_or_is_about_the_future(query):
    topic = read(query)
    assert (len(topic.periods), topic.selects) == (1, False)


def test_a_question_about_a_past_chat_selects_its_period_despite_two_unknown_words():
    assert read("What sorts of puzzles did we discuss yesterday?").selects
    assert not read("What did I say yesterday about my red racing bike?").selects


def test_a_day_without_messages_is_selected_only_if_it_is_clearly_in_the_past():
    days = ["yesterday", "on 3 March 2026", "about 13 March", "about 13 March 2026", "about Friday"]
    assert [read(f"What did I tell you {day}?", days=0).selects for day in days] == [True, True, False, False, False]


@pytest.mark.parametrize(
    "query", ["May I ask?", "Was ist hier los?", "What is on next Monday?", "on 30 February", "in 2023-00", "0 May"]
)
def test_unrelated_words_are_not_read_as_a_day(query):
    assert all(end - start > from_datetime(datetime(1970, 2, 1, tzinfo=UTC)) for start, end in read(query).periods)
