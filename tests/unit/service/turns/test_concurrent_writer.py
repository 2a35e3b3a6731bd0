"""A prompt includes all messages before its question, even those stored while its context is being gathered."""

import pytest

from mnemolog import Memory
from mnemolog.service.context import Context
from mnemolog.service.conversations.models import NewMessage
from mnemolog.service.turns import use_cases

pytestmark = pytest.mark.unit


def test_a_message_stored_concurrently_before_the_question_is_in_the_prompt(monkeypatch):
    store_messages = use_cases.store_messages

    async def let_another_writer_in_first(ports, ctx, conversation, messages, **options):
        theirs = NewMessage(role="assistant", text="The shop has closed.")
        await store_messages(ports, Context(ctx.principal), conversation, [theirs])
        return await store_messages(ports, ctx, conversation, messages, **options)

    with Memory(":memory:", model="hashing") as memory:
        talk = memory.conversation("chat", user="ann")
        talk.add("user", "Hello.")
        monkeypatch.setattr(use_cases, "store_messages", let_another_writer_in_first)

        turn = talk.begin_turn("Tea?")

    assert [message["content"] for message in turn.messages] == ["Hello.", "The shop has closed.", "Tea?"]
