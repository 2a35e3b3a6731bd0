"""How the sequencer links a reply to a question whose id the sender does not know."""

import pytest

from mnemolog.domain.aggregates.message import AddMessages, message_of
from mnemolog.domain.events.cloud_event import read_data
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import DAY
from tests.support.given import NOON, given
from tests.support.sample_commands import delete_conversation, delete_message, erase_owner

pytestmark = pytest.mark.unit
ACTOR = "client/sb"
QUESTION, ANSWER = {"role": "user", "text": "Where is it?"}, {"role": "assistant", "text": "In Oslo."}


def make_turn(*messages, conversation="chat", **fields):
    data = {"user": "ann", "agent": "bot", "conversation": conversation, "messages": list(messages), **fields}
    return read_data("conversations.add.v1", data)


def ask(story, key="q1", **fields):
    """Publish a question as the event with this id, and return the message's id."""
    story.when(make_turn(QUESTION, **fields), identifier=command_id("acme", ACTOR, key))
    return message_of(story.facts[0].subject)


def test_replies_published_with_a_question_are_linked_to_it():
    question, *replies = given(make_turn(QUESTION, ANSWER, ANSWER)).facts
    assert [reply.payload.question for reply in replies] == [message_of(question.subject)] * 2


def test_overlapping_turns_link_to_their_questions_by_any_form_of_id():
    story = given()
    first, second = ask(story, "q1"), ask(story, "q2")

    for name, question in (("q1", first), ("q2", second), (first, first), (f"message/{second}", second)):
        assert story.when(make_turn(ANSWER, question=name)).facts[0].payload.question == question


def test_an_event_id_is_valid_only_for_its_own_source_and_for_a_day():
    story = given()
    question = ask(story)
    story.when(make_turn(ANSWER, question="q1"), by="agent/other").refused(Reason.NOT_FOUND, "same source")

    story.when(make_turn(QUESTION), at=NOON + 2 * DAY)
    story.when(make_turn(ANSWER, question="q1")).refused(Reason.NOT_FOUND, "over a day old")
    assert story.when(make_turn(ANSWER, question=question)).facts


def test_replying_to_a_missing_or_foreign_question_returns_not_found():
    story = given(make_turn(QUESTION))
    elsewhere = ask(story, conversation="other")

    for name in ("q1", elsewhere, "q2"):
        story.when(make_turn(ANSWER, question=name)).refused(Reason.NOT_FOUND)


@pytest.mark.parametrize("erase", [delete_message, lambda _: delete_conversation(), lambda _: erase_owner()])
def test_a_late_answer_does_not_recreate_erased_data(erase):
    story = given(make_turn(QUESTION))
    question = ask(story)
    assert story.when(erase(question)).facts

    for name in ("q1", question):
        story.when(make_turn(ANSWER, question=name)).refused(Reason.NOT_FOUND, "erased")


def test_a_message_cannot_be_its_own_question():
    part = {"role": "ASSISTANT", "content": "x", "reply_to": 0}
    given().when(AddMessages(target=make_turn(ANSWER).target, parts=[part])).refused(Reason.NOT_FOUND)
