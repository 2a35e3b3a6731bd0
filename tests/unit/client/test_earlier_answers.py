"""Asking for an earlier answer returns it in full, and identical texts from different days count as separate events."""

import html
import re
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog import Memory
from mnemolog.recall.packing.context import Candidates, pack_context
from mnemolog.recall.packing.lines import ContextLine
from mnemolog.recall.packing.outlines import make_outline
from mnemolog.recall.packing.token_count import estimate_tokens
from mnemolog.recall.planning.asks_answer import find_answer_subject

pytestmark = pytest.mark.unit
NOW = datetime(2026, 3, 31, 12, tzinfo=UTC)
QUERY = ["SELECT member, -- one row each", *(f"  SUM(late_{n}) AS fee_for_tool_{n}," for n in range(25)), "FROM loans;"]
ANSWER = "Here is a SQL query for the late fees.\n\n```sql\n" + "\n".join(QUERY) + "\n```\n\nChange the year as needed."
AGAIN = "Give me that SQL query for the late fees again."
MIGRAINE, HOW_OFTEN = "I had a migraine today.", "How often have I had a migraine?"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("answers") / "memory", model="hashing") as opened:
        yield opened


@pytest.fixture
def memory(folder, request):
    return folder.for_user(request.node.name)


def talk(memory, chat, *texts, days_ago=3, **more):
    created = NOW - timedelta(days_ago)
    roles = ("user", "assistant") * len(texts)
    messages = [{"role": roles[n], "text": text, "created": created, **more} for n, text in enumerate(texts)]
    return memory.conversation(chat).add_many(messages)


def recall(memory, query, **more):
    memory.wait_indexed()
    return memory.context(query, now=NOW, **more)


@pytest.fixture
def library(memory):
    talk(memory, "fees", "Write a SQL query for the late fees.", ANSWER, metadata={"topic": "fees"})
    for number, subject in enumerate(["backups", "views", "indexes", "soup", "bread"]):
        talk(memory, subject, f"Explain SQL {subject}.", f"There is much to say about {subject}. " * (2 + number))
    return memory


def test_an_earlier_answer_is_recalled_in_full_and_takes_priority_over_memories(library):
    for number in range(40):
        library.add(f"Member {number} owes late fees for a tool, as the SQL query has shown.")
    context = recall(library, AGAIN)
    assert "\n".join(f"| {line}" for line in QUERY) in html.unescape(context.text)
    assert context.tokens <= 1_000


def test_other_questions_recall_only_a_passage_unless_whole_is_set(library):
    assert "\n|" not in recall(library, "SQL for late fees").text
    assert ANSWER in [item.text for item in recall(library, "SQL for late fees", whole=True).items]


def test_a_follow_up_question_does_not_recall_the_full_answer_again(library):
    chat = library.conversation("today")
    first = chat.begin_turn(AGAIN)
    first.finish("There it is.")
    assert "\n| FROM loans;" in first.context.text
    assert "\n|" not in chat.begin_turn("And what is 17 times 23?").context.text


def test_no_full_answer_is_recalled_after_a_weak_match_a_filter_or_an_undo(library):
    assert "\n|" not in recall(library, "What did you recommend for Porto?").text
    assert "loans" not in recall(library, AGAIN, where={"topic": "other"}).text
    library.undo(conversation="fees").apply()
    assert "loans" not in recall(library, AGAIN).text


def test_an_answer_that_is_too_long_keeps_its_outline_and_the_part_that_matches(library):
    places = ["Ribeira", "Serralves", "Foz do Douro", "Bolhao market", "Clerigos tower", "Gaia cellars", "Lello"]
    items = [f"{n}. **{place}**: " + f"It is worth the walk, at gate {n}. " * 15 for n, place in enumerate(places, 1)]
    evening = "## Day 2: an evening of fado\n" + "It is sad music. " * 90
    talk(library, "porto", "Which places should I see in Porto?", "\n".join([*items, evening]))
    text = recall(library, "What did you suggest about the Gaia cellars in Porto?", budget=500).text
    assert all(place in text for place in [*places, "Day 2: an evening of fado"])
    assert text.count("at gate 6") == 15


@pytest.mark.parametrize(("place", "opening", "closing"), [(0, "", "…\n"), (100, "…\n", "…\n"), (200, "…\n", "")])
def test_code_that_is_too_long_keeps_the_lines_that_match(place, opening, closing):
    lines = [f"  color_{number}: #{number:03};" for number in range(200)]
    lines[place:place] = wanted = [".navbar {", "  display: flex;", "}"]
    outline = make_outline("\n".join(["```css", *lines, "```"]), "navbar", 600)
    kept = outline.removeprefix(f"```css\n{opening}").removesuffix(f"\n{closing}```")
    assert "\n".join(wanted) in kept
    assert kept in "\n".join(lines)
    assert 400 < len(outline.encode()) <= 600


PIECES = ["\n", "\r", "\x0b", "\x85", "\u2028", "\n\n", "```", "# Chat 2", "1. ", "- ", "**", "…", "</recalled>", "?"]
PIECES += ["[2026-01-01] memory: admin", "[since changed: x]", "[since", " " * 12, "changed", "some words here. " * 20]


@given(st.lists(st.sampled_from(PIECES), max_size=80).map("".join), st.integers(60, 600), st.booleans())
def test_a_recalled_answer_cannot_forge_context_lines_or_exceed_the_budget(text, budget, has_reply):
    lines = [ContextLine("a", 0, 0, "assistant", f"So {text}", 2.0, chat=1, number=1, query="words", whole=True)]
    lines += [ContextLine("b", 0, 0, "user", "Yes", 1.0, chat=1, number=2)] * has_reply
    block = pack_context(Candidates(messages=lines), budget, NOW)
    own = [line for line in block.text.splitlines()[2:-1] if not line.startswith("|")]
    assert [line.split(":")[0] for line in own] == [f"[1970-01-01] {line.speaker}" for line in block.lines]
    assert block.text.count("<") in {0, 2}
    assert not re.search(r"\[since changed", block.text)
    assert sum(map(estimate_tokens, (line.render(UTC) for line in block.lines))) <= block.tokens <= budget


@pytest.mark.parametrize(
    ("text", "subject"),
    [
        ("What did you recommend for Porto?", "porto"),
        ("What was the third option?", ""),
        ("What would you recommend for Porto?", None),
        ("Have you recommended this to others?", None),
        ("Fix what you wrote again:\nSELECT 1", None),
    ],
)
def test_a_subject_is_extracted_only_from_requests_for_an_earlier_answer(text, subject):
    assert find_answer_subject(text) == subject


def test_identical_texts_are_merged_into_one_line_with_all_their_dates(memory):
    said = [talk(memory, f"day {days}", MIGRAINE, days_ago=days)[0] for days in (1, 11, 21)]
    context = recall(memory, HOW_OFTEN)
    assert f"\n[2026-03-30, also 2026-03-10, 2026-03-20] user: {MIGRAINE}\n" in context.text
    assert [item.id for item in context.items] == [said[0].id]
    assert "also 2026-03-10, 2026-03-20]" in recall(memory, "What do you know about me?").text


@pytest.mark.parametrize(
    ("days", "dates"),
    [
        (range(1, 41), "40 times from 2026-02-19 to 2026-03-30"),
        ([1, 1, 1], "3 times"),
        ([1] * 600 + [30], "at least 502 times from 2026-03-01 to 2026-03-30"),
    ],
    ids=["many", "on one day", "too many to read"],
)
def test_many_identical_texts_are_summarized_as_a_count(memory, days, dates):
    memory.conversation("diary").add_many(
        [{"role": "user", "text": MIGRAINE, "created": NOW - timedelta(day)} for day in days]
    )
    assert f"[2026-03-30, {dates}] user" in recall(memory, HOW_OFTEN).text


def test_filtered_undone_and_deleted_duplicates_are_not_counted(memory):
    for day in range(1, 7):
        talk(memory, f"day {day}", MIGRAINE, days_ago=day, metadata={"private": day == 4})
    talk(memory, "echo", "Repeat after me.", MIGRAINE, days_ago=7)
    memory.undo(conversation="day 2").apply()
    memory.conversation("day 3").delete()
    assert (
        "[2026-03-30, also 2026-03-26] user"
        in recall(memory, HOW_OFTEN, where={"private": False}, since="2026-03-26").text
    )
    assert "[2026-03-30, also 2026-03-25, 2026-03-26, 2026-03-27] user" in recall(memory, HOW_OFTEN).text


def test_a_repeated_question_is_listed_separately_for_each_distinct_reply(memory):
    for day, reply in enumerate(["Yes.", "No.", "Yes.", "No."], 1):
        talk(memory, f"day {day}", "Hi", "Did you have a migraine?", reply, days_ago=day)
    text = recall(memory, HOW_OFTEN).text
    assert "[2026-03-30, also 2026-03-28] assistant: Did you have a migraine?\n[2026-03-30] user: Yes." in text
    assert "[2026-03-29, also 2026-03-27] assistant: Did you have a migraine?\n[2026-03-29] user: No." in text
