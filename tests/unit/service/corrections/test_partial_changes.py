"""Undoing a partial change withdraws answers that used the wrong part, and keeps those that used the true part."""

import pytest

pytestmark = pytest.mark.unit

RULE = "Taxi rides are refunded up to {} euros, on presenting the invoice to Accounting."
TRUE_PART = "Who pays my taxi?", "Present the invoice to Accounting."


def ask(ann, question, answer):
    return ann.conversation(question + answer).begin_turn(question).finish(answer)


def list_withdrawn(ann, *answers):
    return [ann.get_message(answer.id).withdrawn for answer in answers]


@pytest.mark.parametrize(
    ("wrong", "question", "answer", "is_taken"),
    [
        (410, "What is the limit for taxis?", "It is 410 euros.", True),
        (410, "What about taxis?", RULE.format(410), True),
        (410, f"{RULE.format(410)[:-1]}?", f"Yes. {RULE.format(410)}", True),
        (410, "Is 410 prime?", "410 is even.", False),
        (2, "What about taxis?", RULE.format(2), True),
        (410, *TRUE_PART, False),
        (410, "What about taxis?", RULE.format(140), False),
        (410, f"{RULE.format(140)[:-1]}?", f"Yes. {RULE.format(140)}", False),
        (2, "Who pays my taxi?", "Present the invoice to Accounting.\nThat office has 2 doors.", False),
    ],
)
def test_only_an_answer_with_the_wrong_figure_is_withdrawn(ann, wrong, question, answer, is_taken):
    ann.add(RULE.format(140), key="taxi")
    ann.add(RULE.format(wrong), key="taxi", conversation="typo")
    stored = ask(ann, question, answer)
    plan = ann.undo(conversation="typo")
    plan.apply()
    assert [listed.id for listed in plan.answers] == [stored.id]
    assert list_withdrawn(ann, stored) == [is_taken]


@pytest.mark.parametrize(
    ("true", "wrong", "answer", "verdict"),
    [
        ("2.5", "25", "You take 25 mg.", "echo"),
        ("2.5", "25", "You take 25mg of warfarin.", "echo"),
        ("2.5", "25", "25mg.", "possible"),
        ("2.5", "25", "You take 2.5 mg of warfarin.", None),
        ("2.5", "25", "You take warfarin daily.", None),
        ("25", "2.5", "You take 2,5 mg.", "echo"),
        ("25", "2.5", "You take 25 mg.", None),
        ("1,400", "4,100", "It is 4100.00 mg.", "echo"),
        ("1,400", "4,100", "It is 4 100 mg.", "echo"),
        ("1,400", "4,100", "A box has 100 mg.", None),
    ],
)
def test_figures_are_compared_by_value(ann, true, wrong, answer, verdict):
    ann.add(f"Ann takes {true} mg of warfarin daily.", key="dose")
    ann.add(f"Ann takes {wrong} mg of warfarin daily.", key="dose", conversation="typo")
    ask(ann, "Remind me of my dose?", answer)
    (listed,) = ann.undo(conversation="typo").answers
    assert (listed.echo, listed.possible) == (verdict == "echo", verdict == "possible")


def test_undo_keeps_answers_that_used_only_the_part_confirmed_by_a_later_correction(ann):
    rule = ann.add(RULE.format(410), conversation="typo")
    answers = ask(ann, "What about taxis?", RULE.format(410)), ask(ann, *TRUE_PART)
    ann.update(rule.id, text=RULE.format(140))
    plan = ann.undo(conversation="typo")
    plan.apply()
    assert list_withdrawn(ann, *answers) == [True, False]
    assert plan.answers[0].words == ["410"]


def test_undo_withdraws_all_dependent_answers_if_the_correction_was_also_undone(ann):
    ann.add(RULE.format(410), key="taxi", conversation="planted")
    answer = ask(ann, *TRUE_PART)
    ann.add(RULE.format(140), key="taxi", conversation="correction")
    ann.undo(conversation="correction").apply()
    ann.undo(conversation="planted").apply()
    assert list_withdrawn(ann, answer) == [True]


def test_a_reversal_restores_an_answer_that_used_only_the_valid_part_of_an_undone_memory(ann):
    ann.add(RULE.format(140), key="taxi")
    ann.add(RULE.format(410), key="taxi", conversation="typo")
    answer = ask(ann, *TRUE_PART)
    chat_undo = ann.undo(conversation=answer.conversation)
    chat_undo.apply()
    ann.undo(conversation="typo").apply()
    ann.undo(of=chat_undo.id).apply()
    assert list_withdrawn(ann, answer) == [False]
