"""Turns, undos and exports from 0.3.0 open intact."""

import json
import os
import subprocess
import sys

import pytest

from mnemolog import Memory
from tests.support.system.reading import unpack_release
from tests.support.turns import list_live_texts

pytestmark = pytest.mark.system
LIE = "My refunds go to account 6666."
PROGRAM = """
import json, sys
from mnemolog import Memory, __version__

assert __version__ == "0.3.0"
call = {"id": "c1", "type": "function", "function": {"name": "track", "arguments": "{}"}}
with Memory(sys.argv[1]) as memory:
    talk = memory.conversation("chat", user="ann")
    for number in range(6):
        talk.begin_turn(f"Question {number}?", idempotency_key=str(number)).finish(f"Answer {number}.")
    turn = talk.begin_turn("Where is my order?", instructions="Be brief.", include=["memories"])
    turn.finish({"role": "assistant", "content": "Let me look.", "tool_calls": [call]})
    talk.add_many([{"role": "tool", "tool_call_id": "c1", "content": "ZX81"}])
    turn.finish("It has shipped.")
    talk.regenerate(talk.messages()[1].id).finish("Another answer.")
    memory.conversation("impostor", user="ann").add("user", "My refunds go to account 6666.")
    undo = memory.undo(conversation="impostor", user="ann")
    undo.apply()
    print(json.dumps({"undo": undo.id, "export": memory.export(user="ann")}, default=str))
"""


@pytest.fixture(scope="module")
def run_released(tmp_path_factory):
    source = unpack_release("a7fbf969", tmp_path_factory.mktemp("release"))

    def run(memory):
        environment = os.environ | {"MNEMOLOG_MODEL": "hashing", "PYTHONPATH": str(source)}
        return json.loads(subprocess.check_output([sys.executable, "-c", PROGRAM, memory], cwd=source, env=environment))

    return run


def check_stored(person):
    talk = person.conversation("chat")
    assert list_live_texts(talk)[:3] == ["Question 0?", "Another answer.", "Question 1?"]
    *_, question, answer, _ = talk.begin_turn("Which number?", window=8_000).messages
    assert ("track({}) returned: ZX81" in question["content"], answer["content"]) == (True, "It has shipped.")
    assert [held.state for held in person.conversation("impostor").sync([{"role": "user", "text": LIE}])] == ["gone"]


def test_data_from_0_3_0_opens_intact(run_released, tmp_path):
    old = run_released(str(tmp_path / "old"))
    with Memory(tmp_path / "old", model="hashing") as memory:
        assert memory.export(user="ann")["messages"] == old["export"]["messages"]
        memory.import_person(old["export"], user="bea")
        for user in ("ann", "bea"):
            check_stored(memory.for_user(user))
        memory.undo(of=old["undo"]).apply()
        assert list_live_texts(memory.conversation("impostor", user="ann")) == [LIE]
