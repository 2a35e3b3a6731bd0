"""Two users who share a slot may use the same idempotency keys."""

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, NotFound
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import Rules
from tests.support.given import given
from tests.support.neighbours import find_neighbour
from tests.support.sample_commands import add_memory, add_message, delete_conversation, update_memory
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit


@pytest.fixture
def chats(tmp_path):
    """Yield one chat per user, and verify the folder afterwards."""
    with Memory(tmp_path, model="hashing") as memory:
        yield [memory.conversation("shop", user=user) for user in ("ann", find_neighbour("local", "assistant"))]
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0


def test_each_users_turn_is_resumed_finished_and_regenerated_independently(chats):
    for chat in chats:
        chat.begin_turn("Pay.", idempotency_key="1").finish(call_tool("call"))
        turn = chat.begin_turn("Pay.", idempotency_key="1")
        (call,) = turn.calls
        turn.add_result(call, "Paid.")
        chat.regenerate(turn.finish("Done.").id, idempotency_key="2").finish("It is done.")

    for chat in chats:
        question, _, _, answer = chat.messages()
        retry = chat.begin_turn("Pay.", idempotency_key="1")
        assert (retry.question.id, retry.answer.id) == (question.id, answer.id)
        with pytest.raises(Invalid, match="Idempotency-Key"):
            chat.begin_turn("Pay twice.", idempotency_key="1")


def test_an_erased_chat_stays_erased_and_does_not_block_another_users_key(chats):
    erased, other = chats
    other.add("user", "Hello!")
    erased.add("user", "A secret.", idempotency_key="1")
    erased.delete()

    assert other.add("user", "Hi!", idempotency_key="1") == other.add("user", "Hi!", idempotency_key="1")
    with pytest.raises(NotFound):
        erased.add("user", "A secret.", idempotency_key="1")


def test_users_in_the_same_slot_can_use_the_same_keys_for_changes_and_deletions():
    story, sent = given(), []

    def send(command, key):
        sent.append((command, key, story.when(command, key=key).facts))
        return story.facts[0].subject

    users = "ann", find_neighbour("acme", "bot")
    memories = [send(add_memory(invoker=user), "1") for user in users]
    for user in users:
        send(add_message(invoker=user), "2")
    for memory in memories:
        send(update_memory(memory, content="likes coffee"), "3")
    for command, key, facts in sent:
        story.when(command, key=key).repeated(facts)

    for user in users:
        assert story.when(delete_conversation(invoker=user), key="4").facts


def test_logs_from_before_per_user_keys_keep_their_decisions_and_their_keys():
    story = given(rules=Rules(owner_keys=False))
    neighbour = add_memory(invoker=find_neighbour("acme", "bot"))
    first = story.when(add_memory(), key="1").facts
    story.when(neighbour, key="1").refused(Reason.KEY_REUSED)

    story.rules = Rules()
    assert story.when(neighbour, key="1").facts
    story.when(add_memory(), key="1").repeated(first)
