"""Which rejected replies the repair of a bad deploy selects, and how it counts other events."""

import pytest

from mnemolog.domain.aggregates.message import UNKNOWN_QUESTION, message_of
from mnemolog.domain.events.cloud_event import read_data
from mnemolog.domain.events.repair import RepairSelection
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.times import DAY
from tests.support.given import given
from tests.support.publishing import inbox_event
from tests.support.sample_commands import delete_conversation, delete_message, erase_owner

pytestmark = pytest.mark.unit
TURN = "conversations.add.v1"
CHAT = {"user": "ann", "agent": "bot", "conversation": "chat"}
QUESTION = CHAT | {"messages": [{"role": "user", "text": "Where?"}]}
REPLY = CHAT | {"messages": [{"role": "assistant", "text": "Here."}], "question": "q"}


def make_question(**attributes):
    return CommandRecord("", {}, inbox_event("q", type=TURN, data=QUESTION, **attributes)), "malformed: data"


def make_reply(detail=UNKNOWN_QUESTION.detail, arrival=0, **attributes):
    value = inbox_event("r", type=TURN, data=REPLY, **attributes)
    return CommandRecord("", {}, value, time=arrival), f"not-found: {detail}"


def select(*rejected):
    selection = RepairSelection("acme", "agent/planner")
    ids = [event["id"] for record, reason in rejected for event in selection.select(record, reason)]
    return ids, list(selection.omitted.elements())


def test_a_reply_is_selected_with_its_question_in_either_read_order():
    assert select(make_question(), make_reply()) == select(make_reply(), make_question()) == (["q", "r"], [])


@pytest.mark.parametrize(
    ("rejected", "cause"),
    [
        ([make_reply()], "question that is missing"),
        ([make_question(tenant="bolt"), make_reply()], "question that is missing"),
        ([make_question(), make_reply(arrival=DAY)], "over a day apart"),
        ([make_question(), make_reply(source="agent/other")], "of other senders"),
        ([make_question(source=" ")], "with no source"),
        ([make_question(tenant=None, source="agent/other")], "of other senders"),
    ],
)
def test_unselected_events_are_counted_by_cause(rejected, cause):
    ids, causes = select(*rejected)
    assert "r" not in ids
    assert cause in causes[-1]


@pytest.mark.parametrize("erase", [delete_message, lambda _: delete_conversation(), lambda _: erase_owner()])
def test_the_reply_to_a_question_that_was_resent_and_erased_is_left_out(erase):
    story = given().when(read_data(TURN, QUESTION), identifier=command_id("acme", "client/sb", "q"))
    assert story.when(erase(message_of(story.facts[0].subject))).facts
    rejection = story.when(read_data(TURN, REPLY)).refused(Reason.NOT_FOUND).result

    assert select(make_question(), make_reply(rejection.detail)) == (["q"], ["of this sender rejected as not-found"])
