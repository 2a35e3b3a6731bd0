"""A retry carries a new copy of a batch's text, which must leave the files if any part of the batch was erased."""

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.domain.catalogue import COMMANDS
from tests.support.files import find_files
from tests.support.sample_commands import add_messages

pytestmark = pytest.mark.unit

TEXTS = ("ZQXFIRST4711", "ZQXSECOND4711", "ZQXTHIRD4711")


def erase_event(memory, index):
    memory.session("order", user="ann").delete_event(index)


def erase_message(memory, index):
    chat = memory.conversation("chat", user="ann")
    chat.delete_message(chat.messages()[index].id)


BATCHES = {
    "session.add-event.v1": (
        [SessionEvent(user="ann", session="order", type="note", body={"text": text}) for text in TEXTS],
        erase_event,
    ),
    "message.add-messages.v1": (
        add_messages(*TEXTS, agent="assistant"),
        erase_message,
    ),
}
"""What to publish for each command, and how to erase one of its parts."""
NOT_TRIED = {
    "session.append-events.v1": "a deleted event is only erased after its grace period",
    "message.learn.v1": "only the learner sends it",
    "owner.import-records.v1": "only an import sends it",
    "space.import-space.v1": "only an import sends it",
}


def test_every_command_that_adds_several_records_has_a_row():
    batches = {
        name
        for name, kind in COMMANDS.items()
        if kind.ADDS and kind.model_json_schema()["properties"]["parts"]["maxItems"] > 1
    }
    assert batches == BATCHES.keys() | NOT_TRIED.keys()


@pytest.mark.parametrize("index", [0, -1])
@pytest.mark.parametrize("command", BATCHES)
def test_guarantee_7_the_retry_of_a_partly_erased_batch_leaves_no_copy(tmp_path, command, index):
    batch, erase = BATCHES[command]
    with Memory(tmp_path, model="hashing") as memory, memory.publisher() as publisher:
        publisher.outcome(publisher.publish(batch, key="batch"))
        erase(memory, index % len(TEXTS))
        assert publisher.outcome(publisher.publish(batch, key="batch")).result.repeated

    assert [text for text in TEXTS if not find_files(tmp_path, text.encode())] == [TEXTS[index]]
