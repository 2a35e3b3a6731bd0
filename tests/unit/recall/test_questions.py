"""Which questions ask for an overview or for plans, and which days a text names."""

from datetime import date, timedelta

import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.messages.table import MessageTable
from mnemolog.recall.language.days import find_days
from mnemolog.recall.language.wording import detect_languages, split_words
from mnemolog.recall.planning.asks_overview import asks_for_overview
from mnemolog.recall.planning.asks_plans import find_asked_days
from mnemolog.recall.sources.plans import find_plan, list_plan_candidates

pytestmark = pytest.mark.unit
WEDNESDAY = date(2026, 3, 11)

ABOUT_PERSON = (
    "What do you know about me?|hi, tell me everything you remember about me|Who am I?|Do you remember me?|"
    "Ella, who am I?|What do you remember?|What's in your memory?|What information have you stored about me so far?|"
    "Was weißt du über mich?|¿Qué sabes de mí?|Que sais-tu de moi ?|你对我了解多少|你还记得我吗|"
    "私について何を知っていますか|私のこと覚えてる?|나에 대해 뭘 알고 있어?|나를 기억해?"
)
ABOUT_TALK = (
    "What have we talked about?|What did I tell you so far?|Summarize our past conversations|"
    "Remind me what we discussed|Worüber haben wir bisher gesprochen?|¿De qué hemos hablado?|"
    "De quoi avons-nous parlé ?|我们之前聊过什么|これまで何を話しましたか|우리 지금까지 무슨 얘기 했지?"
)
NO_OVERVIEW = (
    "How are you?|What's new?|Nice talking to you|Can we talk?|I have a question|That's what I said|What about me?|"
    "What did you say?|What happened?|What can you do?|Tell me something|Don't worry about me|I told you so|"
    "What did I say about tea?|What do you know about Rome?|What do you know about my dog?|What do I have to say?|"
    "Wie geht es dir?|Was weißt du über Rom?|¿Qué tal?|Ça va ?|你知道我的生日吗|うどんについて何を話しましたか|"
    "아이에 대해 무슨 얘기 했지?"
)


def test_only_retrospective_questions_without_a_subject_request_an_overview():
    assert [text for text in f"{ABOUT_PERSON}|{ABOUT_TALK}".split("|") if not asks_for_overview(text)] == []
    assert [text for text in NO_OVERVIEW.split("|") if asks_for_overview(text)] == []


def test_questions_about_the_chat_are_distinguished_from_those_about_the_person():
    assert [text for text in ABOUT_PERSON.split("|") if not asks_for_overview(text, about_talk=False)] == []
    assert [text for text in ABOUT_TALK.split("|") if asks_for_overview(text, about_talk=False)] == []


def count_days(days):
    return sorted((day - WEDNESDAY).days for day in days)


@pytest.mark.parametrize(
    ("ahead", "texts"),
    [
        ([0], "Tonight I cook|Heute Morgen gehe ich|Esta mañana voy al banco|今晩は料理する|오늘 요리해"),
        ([1], "Tomorrow I fly|Ich fliege morgen|Mañana por la mañana vuelo|Je pars demain"),
        (
            [1],
            "明早出发|明日は休み|내일 출발해",
        ),
        (
            [2],
            "The day after tomorrow|On Friday I fly|In two days|On the 13th I fly|Friday, 13 March",
        ),
        ([2], "Voy pasado mañana|Je pars après-demain|后天出发|明後日は休み|모레 출발해"),
        ([2], "Ich fliege übermorgen|3月13日に行く|금요일에 가"),
        ([3, 4], "We hike this weekend|Wir wandern am Wochenende|周末去爬山|週末は山に行く|이번 주말에 가"),
        ([2, 9], "Next Friday I fly|Ich fliege nächsten Freitag|Je pars vendredi prochain|次の金曜日に行く"),
        (
            [9],
            "Friday next week|Next week on Friday|Friday, 20 March|下周五出发|来週の金曜日に行く|다음 주 금요일에 가",
        ),
        ([5], "On Monday I fly|Next Monday I fly|Ich fliege am 16. März|El lunes voy al banco"),
        ([14], "In two weeks|2 weeks from now|Je pars dans deux semaines|两周后出发|2週間後に行く|2주 후에 가"),
        ([-5], "Last Friday I flew|Ich flog letzten Freitag|上周五去了|先週の金曜日に行った|지난주 금요일에 갔어"),
        ([], "In a month|On the 3rd floor|On 31 April|Guten Morgen, ich bin da|Corro por la mañana|돈을 낼 수 있어"),
    ],
)
def test_relative_days_are_counted_from_the_date_of_the_text(ahead, texts):
    for text in texts.split("|"):
        assert count_days(find_days(text, detect_languages(split_words(text)), WEDNESDAY).days) == ahead, text
        for day in (WEDNESDAY + timedelta(count) for count in ahead if count >= 0):
            table = MessageTable()
            row = {"id": "a", "ordinal": 0, "number": 0, "role": "USER", "group": "chat", "content": text}
            table.extend([row | {"created": (WEDNESDAY - date(1970, 1, 1)).days * 86_400_000_000}])
            question = MessageQuestion("")
            assert list_plan_candidates(table, table.select(question), [day], question) == [0], text
            assert find_plan(text, WEDNESDAY, [day]) == text


@pytest.mark.parametrize(
    ("ahead", "queries"),
    [
        ([0], "What do I need to do today?|Slept badly. What's on today?|Was steht heute an?"),
        (
            [0],
            "今日の予定は?|오늘 뭐 해야 돼?",
        ),
        ([1], "Am I free tomorrow?|And tomorrow?|¿Qué tengo mañana?|Qu'est-ce que j'ai demain ?|我明天有什么安排"),
        ([2], "What's on my calendar for Friday?|What did I tell you about 13 March?"),
        ([-5, 2], "What did I plan for Friday?"),
        ([-1], "What did I do yesterday?"),
        ([], "What's the weather today?|How are you today?|See you tomorrow|What did we discuss yesterday?|Any plans?"),
    ],
)
def test_the_days_that_a_question_about_plans_refers_to_are_found(ahead, queries):
    for query in queries.split("|"):
        assert count_days(find_asked_days(query, WEDNESDAY)) == ahead, query


@pytest.mark.parametrize("text", ["See you tomorrow!", "Bye, talk to you again tomorrow!", "Bis morgen"])
def test_a_farewell_is_not_a_plan(text):
    assert find_plan(text, WEDNESDAY, [WEDNESDAY + timedelta(1)]) is None


@pytest.mark.parametrize("today", [date.min, date.max])
def test_plan_questions_at_the_limits_of_the_date_range_select_no_days(today):
    assert find_asked_days("What did I plan for Friday?", today) == set()
