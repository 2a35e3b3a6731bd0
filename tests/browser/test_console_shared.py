"""Shared memories in the console: tracing an answer to its rule and recipients, and undoing the rule."""

import pytest

from mnemolog import SHARED, Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.sharing import tell_people
from tests.support.turns import call_tool

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("shared"), shared="true") as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="handbook")) as client:
        yield client


def test_shared_memory_version_lists_its_recipients_and_can_be_undone(tab, memory):
    question = "Up to how many euros are hotel stays refunded?"
    rule = memory.add("Hotel stays are refunded up to 140 euros a night.", user=SHARED)
    right = memory.conversation("trip", user="ann").begin_turn(question).finish("Up to 140 euros.")
    wrong = memory.update(rule.id, text=rule.text.replace("140", "410"))
    echo = memory.conversation("trip", user=f"bob {MARKUP}").begin_turn(question).finish("Up to 410 euros.")
    memory.conversation("trip", user="cem").begin_turn(question).finish("Ask your manager.")
    *_, last = tell_people(memory, wrong, "You get 410 euros a night.", 52)

    visit(tab, "talk/cem/assistant/trip")
    tab.click("Why did it say that?")
    tab.see("Shared memory")
    tab.eval("document.querySelector('aside .hit a').click()")
    tab.see("given version 2 · to cem")

    tab.click("Who was told?", ".story .changed button")
    tab.see("Told to 53 users")
    tab.see("It has reached 54 answers to 54 users.")
    assert "person-9" not in tab.eval("document.querySelector('dialog section').innerText")
    tab.click("Show all 53", "dialog section p button")
    assert "person-9" in tab.eval("document.querySelector('dialog section').innerText")

    tab.click("Apply 54 changes")
    tab.see("Undone")
    assert [memory.get_message(answer.id).withdrawn for answer in (right, echo, last)] == [False, True, True]
    assert memory.get(rule.id).text == rule.text

    tab.click("Done")
    tab.see("Version 3")
    tab.click("Reverse this undo…", ".story button")
    tab.click("Apply 54 changes")
    tab.see("Reversed")
    assert (memory.get_message(last.id).withdrawn, memory.get(rule.id).text) == (False, wrong.text)


def test_the_preview_lists_the_tool_calls_that_relied_on_a_rule(tab, memory):
    memory.add("Damaged orders are refunded up to 730 euros.", user=SHARED, agent="till", pinned=True)
    turn = memory.conversation("shop", user="dan", agent="till").begin_turn("Please refund order 7.")
    turn.finish(call_tool("c1", euros=730, note=f"*paid* {MARKUP}"))
    turn.finish("It is paid.")

    visit(tab, "talk/dan/till/shop")
    tab.click("Why did it say that?")
    tab.see("Shared memory")
    tab.eval("document.querySelector('aside .hit a').click()")
    tab.see("to dan")
    tab.click("Who was told?", ".story button")
    tab.see("Tool calls to check, which an undo cannot reverse: 1")
    tab.see(f'track({{"euros": 730, "note": "*paid* {MARKUP}"}})')
