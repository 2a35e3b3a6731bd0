"""The searches for a follow-up question share their results."""

import pytest

from mnemolog import Memory
from mnemolog.projections.embedding.query_batcher import QueryBatcher

pytestmark = pytest.mark.unit

FACT = "The bicycle in the cellar has a flat tyre."
THREAD = ["I could use some advice on something.", "How do I repair the bicycle?", "On Saturday morning."]


@pytest.fixture
def encoded_texts(monkeypatch):
    texts = []
    encode = QueryBatcher.encode

    def encode_and_note(batcher, text):
        texts.append(text)
        return encode(batcher, text)

    monkeypatch.setattr(QueryBatcher, "encode", encode_and_note)
    return texts


def take_turns(memory):
    """Return the context of the thread's last turn."""
    memory.conversation("old", user="ann").add("assistant", FACT)
    memory.wait_indexed(user="ann")
    for text in THREAD:
        turn = memory.conversation("new", user="ann").begin_turn(text)
        turn.finish("Can you tell me more?")
    return turn.context.text


def test_a_follow_up_searches_the_whole_thread_but_embeds_each_turn_once(encoded_texts):
    with Memory(":memory:") as memory:
        assert FACT in take_turns(memory)
    assert encoded_texts == THREAD


def test_a_model_without_token_vectors_embeds_the_thread_as_one_text(encoded_texts):
    with Memory(":memory:", model="hashing") as memory:
        take_turns(memory)
    assert encoded_texts.count("\n".join(THREAD)) == encoded_texts.count(THREAD[1]) == 1
