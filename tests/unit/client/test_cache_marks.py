"""`turn.mark_cache` sets breakpoints so that each turn reuses the previous turn's prompt cache."""

import pytest

from mnemolog import Memory
from mnemolog.client import Invalid
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
MARK = {"cache_control": {"type": "ephemeral"}}


@pytest.fixture
def talk():
    with Memory(":memory:", model="hashing") as memory:
        memory.add("Allergic to walnuts.", user="ann", pinned=True)
        yield memory.conversation("chat", user="ann")


def list_marked_prefixes(messages):
    words = [one["content"] if isinstance(one["content"], str) else one["content"][0]["text"] for one in messages]
    return [words[: place + 1] for place, message in enumerate(messages) if "cache_control" in str(message)]


def test_each_turn_reuses_the_cache_prefix_of_the_previous_turn(talk):
    prefixes = []
    for question in ("Tea?", "Cake?", "Soup?", "Rice?"):
        turn = talk.begin_turn(question, instructions="Be brief.", window=8_000)
        turn.mark_cache(MARK)
        prefixes.append(list_marked_prefixes(turn.messages))
        turn.finish("Yes.")

    assert [len(marked) for marked in prefixes] == [0, 1, 2, 2]
    assert prefixes[3][0] == prefixes[2][1] == ["Be brief.", "Tea?", "Yes.", "Cake?"]


def test_cache_marks_survive_a_tool_loop_and_an_invalid_mark_is_rejected(talk):
    talk.begin_turn("Tea?").finish("Yes.")
    turn = talk.begin_turn("Cake?", window=8_000)
    with pytest.raises(Invalid, match="cache_control"):
        turn.mark_cache({"type": "ephemeral"})

    turn.mark_cache({**MARK, "type": "input_text"})
    turn.finish(call_tool("c1"))
    turn.add_result(turn.calls[0], "Sold out.")
    assert turn.messages[0]["content"] == [{"type": "input_text", "text": "Tea?", **MARK}]
    assert turn.messages[-1]["content"] == "Sold out."
