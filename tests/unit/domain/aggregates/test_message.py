"""Decisions about message groups: numbering, erasure, and closing a group with its last message."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.message import MessageAdded, MessageErased
from mnemolog.domain.aggregates.state import Ended, GroupState
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Reason
from tests.support.given import Story, given
from tests.support.sample_commands import add_message, add_messages, delete_conversation, delete_message, erase_owner

pytestmark = pytest.mark.unit


def messages(story: Story) -> list[str]:
    return [f.subject.removeprefix("message/") for f, _ in story.log if isinstance(f.payload, MessageAdded)]


def test_guarantee_1_messages_are_numbered_in_their_conversation() -> None:
    """A group's stream has the id of its first message."""
    story = given(add_message("a"), add_message("b"), add_message("c", group="other"), add_message("d"))
    numbers = [(f.stream, f.payload.number) for f, _ in story.log if isinstance(f.payload, MessageAdded)]
    first, other = f"acme/group/{messages(story)[0]}", f"acme/group/{messages(story)[2]}"
    assert numbers == [(first, 0), (first, 1), (other, 0), (first, 2)]
    assert [f.version for f, _ in story.log] == [0, 1, 0, 2]
    assert {f.slot for f, _ in story.log} == {slot_of("acme", "bot", "ann")}


@pytest.mark.parametrize("field", ["agent", "invoker", "group"])
def test_a_conversation_is_identified_by_tenant_agent_invoker_and_name(field: str) -> None:
    story = given(add_message())
    story.when(add_message(**{field: "else"})).then(MessageAdded)
    assert story.only(MessageAdded).number == 0
    story.when(add_message(), tenant="other").then(MessageAdded)
    assert story.only(MessageAdded).number == 0


def test_guarantee_1_an_erased_messages_number_is_not_reused() -> None:
    story = given(add_message("a"), add_message("b"))
    story.when(delete_message(messages(story)[1])).then(MessageErased)
    payload = story.only(MessageErased)
    assert (payload.next, payload.live, payload.ended) == (2, 1, False)
    story.when(add_message("c")).then(MessageAdded)
    assert story.only(MessageAdded).number == 2
    assert story.facts[0].version == 3


def test_guarantee_1_erasing_the_last_message_closes_the_conversation() -> None:
    """The conversation's name is released. The next message with that name opens a new stream, numbered from 0."""
    story = given(add_message("a"), add_message("b"))
    first = story.stream("group")
    for message in messages(story):
        story.when(delete_message(message)).then(MessageErased)
    assert story.only(MessageErased).ended
    assert story.body(first) == Ended()
    assert story.state.key(story.state.hash("group", "acme", "bot", "ann", "chat")) is None
    story.when(add_message("c")).then(MessageAdded)
    assert story.only(MessageAdded).number == 0
    assert story.stream("group") != first


def test_an_erased_message_leaves_no_text_and_cannot_be_erased_twice() -> None:
    story = given(add_message("a secret"), add_message("b"))
    gone = messages(story)[0]
    story.when(delete_message(gone)).then(MessageErased)
    value = story.log[-1][1].value
    assert value is not None
    for text in (b"secret", b"bot", b"ann", b"chat"):
        assert text not in value
    story.when(delete_message(gone)).refused(Reason.NOT_FOUND)
    found = story.state.stream(story.stream("group"))
    assert found is not None
    assert isinstance(found.body, GroupState)
    assert found.body.live == 1


def test_guarantee_8_another_tenants_message_is_not_found() -> None:
    story = given(add_message())
    story.when(delete_message(messages(story)[0]), tenant="evil").refused(Reason.NOT_FOUND, "no message with this id")
    story.when(delete_message(messages(story)[0])).then(MessageErased)


@pytest.mark.parametrize(
    "fields", [{"role": "user"}, {"role": ""}, {"content": ""}, {"content": 5}, {"x": 1}, {"metadata": []}]
)
def test_guarantee_10_a_message_needs_a_valid_role_and_content(fields: dict[str, object]) -> None:
    with pytest.raises(ValidationError):
        add_message(**fields)  # type: ignore[arg-type]


def test_guarantee_2_several_messages_are_added_in_their_order_or_not_at_all() -> None:
    story = given(add_message("a"))
    story.when(add_messages("b", "c")).then(MessageAdded, MessageAdded)
    assert [f.payload.number for f, _ in story.log if isinstance(f.payload, MessageAdded)] == [0, 1, 2]
    assert len({f.stream for f, _ in story.log}) == 1
    story.when(add_messages("d", "x" * (1 << 20))).refused(Reason.TOO_LARGE)
    story.when(add_message("d"))
    assert story.only(MessageAdded).number == 3


def test_guarantee_7_a_conversation_is_erased_as_a_whole() -> None:
    with patch.object(ranges, "ERASE_LIMIT", 2):
        story = given(add_messages("a", "b", "c"), add_message("other", group="else"))
        for left in (1, 0):
            story.when(delete_conversation())
            payload = story.only(MessageErased)
            assert (payload.live, payload.ended) == (left, left == 0)
        story.when(delete_conversation()).refused(Reason.NOT_FOUND)
    story.when(add_message("a"))
    assert story.only(MessageAdded).number == 0
    assert len({f.stream for f, _ in story.log}) == 3


def test_a_conversation_hidden_by_its_owners_erasure_is_not_found() -> None:
    given(add_message(), erase_owner()).when(delete_conversation()).refused(Reason.NOT_FOUND)
