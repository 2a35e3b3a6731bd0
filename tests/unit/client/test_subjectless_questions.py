"""Recall for questions that share no words with their answers, such as user overviews and plans for a day."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from mnemolog import Memory

pytestmark = pytest.mark.unit
THURSDAY = datetime(2026, 3, 12, 9, 0, tzinfo=UTC)
ABOUT_ME, TO_DO = "What do you know about me?", "Remind me what I need to do today"
PLAN = "Tomorrow: pick up Mia from school at 3."


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("subjectless") / "memory", model="hashing") as opened:
        yield opened


@pytest.fixture
def user(request):
    return request.node.name


@pytest.fixture
def say(memory, user):
    def add(text, days_ago=0, role="user", chat=None, **more):
        created = THURSDAY - timedelta(days_ago, hours=1)
        return memory.conversation(chat or f"day {days_ago}", user=user).add(role, text, created=created, **more)

    return add


@pytest.fixture
def recall(memory, user):
    def list_texts(query, **more):
        memory.wait_indexed(user=user)
        return [item.text for item in memory.context(query, **{"user": user, "now": THURSDAY} | more).items]

    return list_texts


@pytest.mark.parametrize("question", [ABOUT_ME, "What have we talked about?", "你了解我吗"])
def test_an_overview_lists_the_users_statements_without_small_talk_or_duplicates(say, recall, question):
    for days_ago, text in enumerate(
        ["I live in Ghent.", "ok thanks", "Who am I?", "i live in ghent.", "I play cello."]
    ):
        say(text, days_ago)
        say("There is much that you should know about this.", days_ago, "assistant")
    assert recall(question) == ["I play cello.", "I live in Ghent."]


def test_an_overview_selects_the_newest_items_regardless_of_storage_order(memory, user, recall):
    dates = [THURSDAY - timedelta(number) for number in range(200)]
    memory.add_many([{"text": f"Note {n}", "created": date} for n, date in enumerate(dates)], user=user)
    memory.conversation("chat", user=user).add_many(
        [{"role": "user", "text": f"Fact {n}" + " and more" * (n % 7), "created": date} for n, date in enumerate(dates)]
    )
    texts = recall(ABOUT_ME, budget=400)
    for kind in ("Note", "Fact"):
        numbers = sorted(int(text.split()[1]) for text in texts if text.startswith(kind))
        assert numbers[:6] == list(range(6))
        assert numbers[-1] < 20


def test_newer_questions_do_not_crowd_out_statements(memory, user, say, recall):
    facts = [say(f"I own cat number {number}.", 9).text for number in range(6)]
    memory.conversation("quiz", user=user).add_many([{"role": "user", "text": f"Is {n} prime?"} for n in range(80)])
    texts = recall(ABOUT_ME, budget=300)
    assert {*facts, "Is 79 prime?"} <= set(texts)


def test_a_short_reply_is_recalled_with_its_question(say, recall):
    say("Are you vegan?", role="assistant")
    say("Yes")
    assert recall(ABOUT_ME) == ["Are you vegan?", "Yes"]


@pytest.mark.parametrize("question", [ABOUT_ME, TO_DO])
def test_general_questions_respect_filters_and_exclude_hidden_messages(memory, user, say, recall, question):
    say("Tomorrow: erased.", 1, chat="erased")
    memory.conversation("erased", user=user).delete()
    say("Tomorrow: withdrawn.", 1, chat="undone")
    memory.undo(user=user, conversation="undone").apply()
    say("Tomorrow: blog.", 1, metadata={"project": "blog"})
    say("Tomorrow: shop.", 1, metadata={"project": "shop"})
    memory.conversation("other", user=f"{user}2").add("user", PLAN, created=THURSDAY - timedelta(1))
    assert recall(question) == ["Tomorrow: blog.", "Tomorrow: shop."]
    assert recall(question, where={"project": "shop"}) == ["Tomorrow: shop."]
    assert recall(question, since=THURSDAY.date()) == recall(question, threshold=0.9) == []


def test_a_question_about_a_day_recalls_the_plans_for_that_day(say, recall):
    plans = [("In two weeks: exam.", 14), ("Dentist on March 12th.", 9), ("Thursday: bins.", 3), (PLAN, 1)]
    others = [("Dentist again on March 12th.", 16), ("Thursday: piano.", 8), ("Tomorrow: gym.", 2)]
    others += [("Last Thursday: rain.", 1), ("Bye, see you tomorrow!", 1)]
    for text, days_ago in plans + others:
        say(text, days_ago)
    say("Your table is booked for tomorrow.", 1, "assistant")
    say("Shall it be tomorrow?", 1, "assistant", chat="offer")
    assert recall("Any plans today?") == [*(text for text, _ in plans), "Your table is booked for tomorrow."]
    assert PLAN not in recall("Is the museum open today?")


def test_plan_dates_are_resolved_in_the_callers_time_zone(memory, user, recall):
    memory.conversation("late", user=user).add("user", PLAN, created="2026-03-11T22:00:00-07:00")
    assert recall(TO_DO, now=datetime(2026, 3, 12, 9, tzinfo=ZoneInfo("America/Los_Angeles"))) == [PLAN]
    assert recall(TO_DO) == []


def test_a_plan_at_the_end_of_a_long_message_is_recalled(say, recall):
    say("Let me tell you what I need to do about the roof. " * 30 + PLAN, 1)
    assert PLAN in recall(TO_DO, budget=300)[0]


def test_search_ranks_plans_directly_after_an_exact_match(memory, user, say):
    for text, days_ago in [(PLAN, 1), (TO_DO, 0), ("What I need to do is remind Tom.", 5)]:
        say(text, days_ago)
    assert [hit.text for hit in memory.search_messages(TO_DO, user=user, now=THURSDAY, limit=2)] == [TO_DO, PLAN]
