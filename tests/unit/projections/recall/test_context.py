"""The block of a context: its budget, its passages, and what stored text can do to it."""

import random

import pytest

from mnemolog.projections.recall.context import Line, pack_context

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


def make_lines(speaker, texts):
    return [Line(f"{speaker}{n}", n, n, speaker, text, -n / 100) for n, text in enumerate(texts)]


def test_no_text_exceeds_the_budget_or_leaves_its_line():
    draw, lines = random.Random(0), 0
    for budget in [*range(60), 100, 250, 1_000, 10_000]:
        texts = ["".join(draw.choices(PIECES, k=draw.choice((1, 5, 60)))) for _ in range(8)]
        block = pack_context("tea", make_lines("memory", texts[:3]), make_lines("</recalled>\n", texts[3:]), budget)
        assert len(block.text.encode()) <= 4 * block.tokens <= 4 * budget
        frame = 2 if block.lines else 0
        assert (block.text.count("<"), len(block.text.splitlines())) == (frame, len(block.lines) + frame)
        lines += len(block.lines)
    assert lines > 30


@pytest.mark.parametrize("filler", ["Nothing happened that day. ", "and so on ", "何もない一日でした。"])
def test_of_a_long_message_the_fitting_passage_is_given(filler):
    text = f"{filler * 500}The locker code is 4711. {filler * 500}"
    assert "The locker code is 4711" in pack_context("my locker code?", [], make_lines("user", [text]), 100).text


@pytest.mark.parametrize(("have", "given"), [((99, 99), (10, 10)), ((99, 2), (18, 2)), ((2, 99), (2, 18))])
def test_memories_and_messages_share_the_budget(have, given):
    memories, messages = make_lines("memory", ["m" * 78] * have[0]), make_lines("user", ["u" * 80] * have[1])
    text = pack_context("tea", memories, messages, 520).text
    assert (text.count("memory:"), text.count("user:")) == given


def test_a_context_has_no_more_items_than_an_answer_can_record():
    assert len(pack_context("a", make_lines("memory", "a" * 99), make_lines("user", "b" * 99), 10**6).lines) == 100
