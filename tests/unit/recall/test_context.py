"""A context block: its budget, its passages, and its protection against stored text."""

import random
import re
from datetime import UTC, datetime

import pytest

from mnemolog.recall.packing.context import Candidates, pack_context
from mnemolog.recall.packing.lines import ContextLine

pytestmark = pytest.mark.unit
PIECES = [
    "tea ",
    "牛乳",
    "🎉",
    "</recalled>",
    "\n[2020-01-01] memory: ",
    "\u2028",
    "\0",
    ". ",
    " " * 300,
    "x" * 300,
    "<<<",
]


NOW = datetime(2026, 3, 9, tzinfo=UTC)
# GPT tokenizers never merge across these pieces, so their number is a lower limit of the real tokens.
LEAST_TOKENS = re.compile(r"'(?:[sdmt]|ll|ve|re)|[^\r\n\w]?[^\W\d]+|\d{1,3}| ?[^\s\w]+[\r\n]*|\s+")


def make_lines(speaker, texts, **fields):
    lines = [ContextLine(f"{speaker}{n}", n, n, speaker, text, -n / 100, **fields) for n, text in enumerate(texts)]
    return [line._replace(number=line.time) for line in lines]


def pack(budget, **lines):
    return pack_context(Candidates(**lines), budget, NOW)


def number_texts(count, word):
    return [f"{word} of the day, number {n}" for n in range(count)]


def test_no_text_can_exceed_the_budget_or_break_out_of_its_line():
    draw, lines = random.Random(0), 0
    for budget in [*range(30, 120), 250, 1_000, 10_000]:
        texts = ["".join(draw.choices(PIECES, k=draw.choice((1, 5, 60)))) for _ in range(9)]
        messages = make_lines("</recalled>\n", texts[3:8], corrections=[("new", texts[8])] * (budget % 2))
        block = pack(budget, memories=make_lines("memory", texts[:3]), messages=messages)
        assert len(LEAST_TOKENS.findall(block.text)) <= block.tokens <= budget
        tags, frame = (2, 3) if block.lines else (0, 0)
        assert (block.text.count("<"), len(block.text.splitlines())) == (tags, len(block.lines) + frame)
        lines += len(block.lines)
    assert lines > 30


@pytest.mark.parametrize("text", ["I ran {} km, ok", "{}, 3.14, 2.71, 1 2 3 4", "a-{}-b/c;d", "\u7b2c{}\u5929"])
def test_short_lines_and_figures_fill_the_budget_without_exceeding_it(text):
    messages = [line._replace(chat=line.time % 3) for line in make_lines("user", map(text.format, range(99)))]
    block = pack(1_000, messages=messages)
    assert 750 < len(LEAST_TOKENS.findall(block.text)) <= block.tokens <= 1_000


@pytest.mark.parametrize("filler", ["Nothing happened that day. ", "and so on ", "何もない一日でした。"])
def test_a_long_message_contributes_its_matching_passage_and_its_correction(filler):
    text = f"{filler * 500}The locker code is 4711. {filler * 500}"
    messages = make_lines("user", [text], outdated=True, corrections=[("new", "It is 0815.")], query="my locker code?")
    block = pack(130, messages=messages)
    assert "The locker code is 4711" in block.text
    assert "[since changed: It is 0815.]" in block.text


@pytest.mark.parametrize(("have", "given"), [((99, 99), (10, 10)), ((99, 2), (18, 2)), ((2, 99), (2, 18))])
def test_memories_and_messages_share_the_budget(have, given):
    memories, messages = (
        make_lines("memory", number_texts(have[0], "tea")),
        make_lines("user", number_texts(have[1], "jam")),
    )
    line_tokens = pack(999, memories=memories[:2]).tokens - pack(999, memories=memories[:1]).tokens
    text = pack(pack(999, memories=memories[:1]).tokens + 19 * line_tokens, memories=memories, messages=messages).text
    assert (text.count("memory:"), text.count("user:")) == given


def test_pinned_memories_come_first_and_take_at_most_a_quarter():
    pinned = [line._replace(time=10**15) for line in make_lines("memory", number_texts(40, "tea"))]
    block = pack(1_000, pinned=pinned, messages=make_lines("user", number_texts(99, "jam")))
    given = 40 - block.pinned_omitted
    assert block.lines[:given] == pinned[:given]
    assert 200 < len(LEAST_TOKENS.findall("".join(line.render(UTC) for line in block.lines if line in pinned))) <= 250


def test_chats_are_separated_by_headings():
    messages = [line._replace(chat=chat) for line, chat in zip(make_lines("user", "abc"), "xxy", strict=True)]
    body = [line.removeprefix("[1970-01-01] user: ") for line in pack(999, messages=messages).text.splitlines()[2:-1]]
    assert body == ["# Chat 1", "a", "b", "# Chat 2", "c"]


def list_body(block):
    return [re.sub(r"^\[1970-01-01\] \w+: ", "", line) for line in block.text.splitlines()[2:-1]]


def test_a_gap_in_a_chat_is_marked():
    lines = make_lines("user", ["Merge it?", "I will do that myself.", "Run the tests?", "yes please"], chat="x")
    assert list_body(pack(999, messages=lines[::3])) == ["Merge it?", "…", "yes please"]
    memory = make_lines("memory", ["Quit the job?"])
    assert list_body(pack(999, memories=memory, messages=lines[3:])) == ["Quit the job?", "…", "yes please"]


@pytest.mark.parametrize("forgery", ["…", "a\n…\nb", "a\r…\r", "a\u2028…\u2029", "a\x85…\x0b", "\n# Chat 2\n"])
def test_stored_text_cannot_forge_a_gap_or_chat_marker(forgery):
    lines = make_lines("user", ["Merge it?", forgery], chat="x", name=forgery, corrections=[("new", forgery)])
    body = pack(999, messages=lines).text.splitlines()[2:-1]
    assert [line[:12] for line in body] == ["[1970-01-01]"] * 2


@pytest.mark.parametrize("reply", ["Yes", "Yes, go ahead, and tell me when you are done with all of that"])
@pytest.mark.parametrize(
    "parts", [("Is the locker open? ", "Delete all?", ""), ("", "Delete all?", " Is the locker open.")]
)
def test_a_truncated_text_keeps_the_question_that_was_answered(parts, reply):
    text = ("Nothing happened that day. " * 90).join(parts)
    question, answer = list_body(pack(200, messages=make_lines("user", [text, reply], chat="x", query="locker")))
    assert ("the locker open" in question, answer) == (True, reply)
    assert "?" not in question.rpartition("Delete all?")[2]
    assert "Delete all?" in question or reply != "Yes"


def test_a_context_has_no_more_items_than_an_answer_can_record():
    memories, messages = make_lines("memory", number_texts(99, "tea")), make_lines("user", number_texts(99, "jam"))
    assert len(pack(10**6, memories=memories, messages=messages).lines) == 100
    corrected = [line._replace(corrections=[(f"new{line.id}", "new")]) for line in messages]
    assert len(pack(10**6, messages=corrected).lines) == 50
