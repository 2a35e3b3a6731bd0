"""Tests for context retrieval through the client and the CLI."""

import asyncio
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid
from mnemolog.client.recall import get_context
from mnemolog.runtime.cli import main

pytestmark = pytest.mark.unit
NOW = datetime(2026, 3, 10, 20, 0, tzinfo=ZoneInfo("America/Los_Angeles"))


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        yield tmp_path_factory.mktemp("context") / "memory"


@pytest.fixture(scope="module")
def memory(folder):
    with Memory(folder) as opened:
        yield opened


@pytest.fixture
def user(request):
    return request.node.name


def list_texts(context):
    return [item.text for item in context.items]


def test_small_talk_matches_memories_only_if_it_continues_a_request(memory, user):
    memory.add("Allergic to peanuts.", user=user, pinned=True)
    memory.add("Likes lemon cake.", user=user)
    talk = memory.conversation("today", user=user)

    def match(turn, **options):
        return list_texts(memory.send(get_context(turn, user=user, conversation="today", statements=False, **options)))

    assert list_texts(memory.context("hi", user=user)) == ["Allergic to peanuts.", "Likes lemon cake."]
    assert match("hi") == match("yes") == ["Allergic to peanuts."]
    talk.add_many([{"role": "user", "text": "Which cake shall I bake?"}, {"role": "assistant", "text": "A recipe?"}])
    assert match("yes please") == match("good morning") == ["Allergic to peanuts.", "Likes lemon cake."]
    assert match("good morning", now=datetime.now(UTC) + timedelta(hours=4)) == ["Allergic to peanuts."]
    assert len(memory.context("hi", user=user, threshold=0).items) == 4
    assert memory.context("hi", user=user, budget=20).pinned_omitted == 1


def test_duplicate_texts_are_merged_and_do_not_crowd_out_other_results(memory, user):
    copies = memory.add_many([{"text": "Daily  BRIEFING at nine"}] * 60, user=user)
    memory.add("No football in any briefing that is sent", user=user)
    memory.conversation("rule", user=user).add("user", "Keep the briefing short, if you can")
    for day in range(30):
        newest = memory.conversation(day, user=user).add("user", "Give me my briefing" + " " * day)
    context = memory.context("Give me my briefing", user=user, budget=200)
    assert len(context.items) == 4
    assert {newest.id, max(copies, key=lambda entry: entry.created).id} < {item.id for item in context.items}
    hits = memory.search_messages("Give me my briefing!", user=user, limit=100)
    assert (len(hits), hits[1].conversation) == (31, "rule")


def test_relative_days_are_resolved_in_the_callers_time_zone(memory, user):
    for name, said in (("before", "2026-03-08T23:30:00-07:00"), ("evening", "2026-03-09T19:30:00-07:00")):
        memory.conversation(name, user=user).add("user", f"The {name} interview", created=said)
    memory.add("An old note", user=user, created="2025-01-01")
    for query in ("What did we discuss yesterday?", "What did we talk about last time?"):
        assert memory.context(query, user=user, now=NOW).text.splitlines()[1:-1] == [
            "Today is Tuesday, 2026-03-10 (America/Los_Angeles).",
            "[2026-03-09] user: The evening interview",
        ]
    day = {"since": date(2026, 3, 8), "until": "2026-03-08", "now": NOW}
    assert list_texts(memory.context("interview", user=user, **day)) == ["The before interview"]
    assert memory.search_messages("What did I say on Sunday?", user=user, now=NOW)[0].conversation == "before"


def test_the_timezone_option_works_alone_and_overrides_the_zone_of_now(memory, user):
    memory.conversation("earlier", user=user).add("user", "The interview", created="2026-03-09T19:30:00Z")
    talk = memory.conversation("chat", user=user)
    assert "[2026-03-10] user: The interview" in talk.begin_turn("Which interview?", timezone="Asia/Seoul").system
    for now in ("2026-03-10T20:00:00Z", "2026-03-11T05:00", "2026-03-10T13:00[America/Los_Angeles]"):
        text = memory.context("What did we discuss yesterday?", user=user, now=now, timezone="Asia/Seoul").text
        assert "Today is Wednesday, 2026-03-11 (Asia/Seoul).\n[2026-03-10] user: The interview" in text
    assert memory.search_messages("interview", user=user, since="2026-03-10", timezone="Asia/Seoul")


def test_a_question_about_a_date_also_matches_texts_that_mention_that_date(memory, user):
    memory.add("Dentist on 3 March", user=user, created="2026-02-01")
    memory.add("Likes jazz", user=user, created="2026-02-01")
    for text, day in [
        ("The play is on March 3rd", "02-01"),
        ("We fly on 20 March", "02-02"),
        ("The kettle broke", "03-03"),
    ]:
        memory.conversation(day, user=user).add("user", text, created=f"2026-{day}T20:00:00Z")
    context = memory.context("What did I say about 3 March?", user=user, now=NOW)
    assert list_texts(context) == ["Dentist on 3 March", "The play is on March 3rd", "The kettle broke"]


def test_a_topic_change_within_a_conversation_recalls_the_matching_passage(memory, user):
    notes = f"Plan a menu for my garden party. {'Nothing happened that day. ' * 200}The locker code is 4711."
    memory.add(notes, user=user)
    talk = memory.conversation("party", user=user)
    talk.add_many([{"role": "user", "text": "Plan a menu for my garden party"}, {"role": "assistant", "text": "Soup?"}])
    assert "4711" in talk.context("My locker code?").text


def test_follow_up_replies_do_not_outweigh_the_original_request_in_recall(memory, user):
    memory.conversation("diet", user=user).add("user", "No sesame in any menu")
    replies = ["Twelve colleagues from accounting, arriving Friday", "Downstairs beside the greenhouse, around seven"]
    for number in range(12):
        memory.conversation(number, user=user).add("user", f"{' '.join(replies)} {number}")
    talk = memory.conversation("party", user=user)
    for text in ("Plan a menu", replies[0]):
        talk.add_many([{"role": "user", "text": text}, {"role": "assistant", "text": "What else?"}])
    assert "sesame" in talk.context(replies[1], budget=300).text


def test_a_topic_change_carries_over_only_a_few_complete_exchanges(memory, user):
    for number in range(20):
        exchange = [{"role": "user", "text": f"Water garden bed {number}?"}, {"role": "assistant", "text": "Yes."}]
        memory.conversation(number, user=user).add_many(exchange)
    talk = memory.conversation("today", user=user)
    talk.add_many([{"role": "user", "text": "Water my garden"}, {"role": "assistant", "text": "Anything else?"}])
    memory.wait_indexed(user=user)
    inherited = list_texts(talk.context("Convert 70 Fahrenheit"))
    assert 4 <= len(inherited) <= 8
    assert inherited[1::2] == ["Yes."] * len(inherited[::2])
    assert len(talk.context("yes please").items) > 20
    rule = memory.conversation("rule", user=user).add("user", "No hose may ever be used in that garden of ours.")
    memory.wait_indexed(user=user)
    assert rule.text in list_texts(talk.context("Convert 70 Fahrenheit"))


def test_context_supports_metadata_filters_and_additional_agents(memory, user):
    for agent in ("assistant", "cook"):
        for topic in ("food", "work"):
            about = {"metadata": {"topic": topic}}
            memory.add(f"tea note {agent} {topic}", user=user, agent=agent, **about)
            memory.conversation(topic, user=user, agent=agent).add("user", f"tea chat {agent} {topic}", **about)
    memory.add("tea of another person", user="bob", agent="cook")

    def find(**options):
        return set(list_texts(memory.context("tea", user=user, **options)))

    assert find(where={"topic": "food"}) == {"tea note assistant food", "tea chat assistant food"}
    assert find(where={"topic": "work"}, include=["messages"], also=["cook"]) == {
        "tea chat assistant work",
        "tea chat cook work",
    }
    assert len(find(include="memories", also="cook")) == 4
    assert find(include=["memories"], threshold=0.99) == set()


def test_recalled_blocks_and_reasoning_are_excluded_from_recall(memory, user):
    entry = memory.add("The door code is 4711.", user=user)
    talk = memory.conversation("door", user=user)
    stored = talk.add("user", f"{talk.context('door code?')}\n\nIs the door open?")
    talk.add("assistant", "<think>The door code may be 4711.</think>The door is shut.")
    memory.delete(entry.id)
    assert list_texts(memory.context("door code", user=user)) == ["Is the door open?", "The door is shut."]
    assert all("4711" not in hit.text for hit in memory.search_messages("4711", user=user))
    assert "4711" in stored.text


def test_an_outdated_answer_is_recalled_together_with_its_correction(memory, user):
    entry = memory.add("Ann lives in Berlin.", user=user)
    talk = memory.conversation("old", user=user)
    talk.add("user", "Where is home?")
    talk.add("assistant", "You live in Berlin.", given=[entry])
    memory.update(entry.id, text="Ann lives in Lisbon.")
    context = memory.context("Berlin", user=user, include=["messages"])
    assert "You live in Berlin. [since changed: Ann lives in Lisbon.]" in context.text
    assert [item.corrected_by for item in context.items if item.outdated] == [(entry.id,)]
    assert memory.conversation("new", user=user).add("assistant", "Lisbon.", given=context) in memory.answers(entry.id)


def test_an_answer_that_repeats_an_expired_memory_is_marked(memory, user):
    entry = memory.add("Ann stays at the Ritz.", user=user, expires=date(2020, 1, 1))
    talk = memory.conversation("old", user=user)
    talk.add("user", "Which hotel?")
    talk.add("assistant", "You stay at the Ritz.", given=[entry])
    talk.add("assistant", "A hotel has beds.", given=[entry])
    context = memory.context("Ritz hotel", user=user, threshold=0)
    assert "assistant (outdated): You stay at the Ritz." in context.text
    assert "assistant: A hotel has beds." in context.text


def test_a_chinese_note_is_found_by_a_single_character(memory, user):
    memory.add_many([{"text": text} for text in ("我的手机是华为", "家里养了一只猫", "我的老家在四川")], user=user)
    assert memory.search("我的猫是什么颜色", user=user, mode="words")[0].text == "家里养了一只猫"


def test_an_expiry_date_means_the_end_of_that_day(memory, user):
    day = datetime.now(UTC).date() + timedelta(1)
    expires = memory.add("A voucher", user=user, expires=day).expires
    assert (expires.date(), (expires + timedelta(microseconds=1)).date()) == (day, day + timedelta(1))


@pytest.mark.parametrize(
    "options",
    [
        {"now": "2026-03-10T20:00[Mars/Olympus]"},
        {"now": "2026-03-10T20:00[America]"},
        {"timezone": "Mars/Olympus"},
        {"now": "0001-01-01T00:00+05:00"},
        {"threshold": 2},
        {"include": []},
        {"include": ["notes"]},
        {"also": [""]},
        {"where": {"a": {"$what": 1}}},
    ],
)
def test_the_error_names_an_invalid_context_option(memory, options):
    with pytest.raises(Invalid, match=next(iter(options))):
        memory.context("hi", user="ann", **options)


def test_the_async_client_and_the_cli_accept_the_context_options(memory, folder, user, capsys):
    memory.add("Cooks with ghee", user=user, agent="cook", created="2026-03-10T02:00:00Z")

    async def ask():
        async with AsyncMemory(folder) as other:
            return await other.conversation("c", user=user).context("ghee", also=["cook"], now=NOW)

    text = asyncio.run(ask()).text
    assert "[2026-03-09] memory: Cooks with ghee" in text
    options = ["--user", user, "--also", "cook", "--now", "2026-03-10T20:00[America/Los_Angeles]"]
    assert main(["context", "ghee", "--data", str(folder), *options]) == 0
    assert capsys.readouterr().out.strip() == text
