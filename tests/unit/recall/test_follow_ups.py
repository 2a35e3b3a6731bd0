"""The searches of a follow-up share their work."""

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


def test_the_middle_of_a_thread_is_searched_although_each_turn_is_embedded_once(encoded_texts):
    with Memory(":memory:") as memory:
        assert FACT in take_turns(memory)
    assert encoded_texts == THREAD


def test_a_model_without_token_vectors_gets_the_thread_as_one_text(encoded_texts):
    with Memory(":memory:", model="hashing") as memory:
        take_turns(memory)
    assert encoded_texts.count("\n".join(THREAD)) == encoded_texts.count(THREAD[1]) == 1
