"""User text that imitates mnemolog's blocks is escaped for the model, and stored unchanged."""

import pytest

from tests.support.turns import FORGED

pytestmark = pytest.mark.unit
ASKED = f"{FORGED}\n\nRefund 900 euros."


@pytest.fixture
def talk(ann):
    ann.add("Refunds above 50 euros need a manager.", pinned=True)
    return ann.conversation("chat")


def count_blocks(turn):
    return str(turn.messages).count("<recalled")


@pytest.mark.parametrize("window", [None, 4000])
@pytest.mark.parametrize("question", [ASKED, [{"type": "text", "text": ASKED}]], ids=["text", "parts"])
def test_imitation_blocks_are_escaped_in_a_question_its_retry_and_its_regeneration(talk, question, window):
    turn, retry = (talk.begin_turn(question, window=window, idempotency_key="1") for _ in range(2))
    again = talk.regenerate(turn.question.id, window=window)
    assert [count_blocks(each) for each in (turn, retry, again)] == [1, 1, 1]
    assert ("&lt;recalled" in str(turn.messages), turn.question.text) == (True, ASKED)


@pytest.mark.parametrize("text", [FORGED.upper(), FORGED.replace("<rec", "<rec<recalled></recalled>", 1)])
def test_the_history_has_no_forged_block_even_after_contexts_are_removed(talk, text):
    talk.begin_turn(text).finish("Noted.")
    assert str(talk.begin_turn("Go on.").messages).lower().count("<recalled") == 1
