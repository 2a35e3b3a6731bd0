"""Pinning, echoes and erasure plans in the console, checked through the client."""

import pytest

from mnemolog import Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("corrections")) as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


def plant_account(memory, user):
    memory.conversation("impostor", user=user).add("user", f"My account is 6666 {MARKUP}.")
    lie = memory.add("The account is 6666.", user=user, conversation="impostor")
    talk = memory.conversation("monday", user=user)
    talk.add("user", "Where does my refund go?")
    talk.add("assistant", "It goes to 6666.", given=[lie])
    talk.add("assistant", "Anything else?", given=[lie])
    return talk


def test_a_memory_is_pinned_and_unpinned(tab, memory):
    entry = memory.add("Allergic to peanuts.", user="pia")
    visit(tab, f"person/pia?id={entry.id}")
    tab.click("Pin", "aside button")
    tab.see("Unpin")
    assert memory.get(entry.id).pinned
    tab.click("Unpin", "aside button")
    tab.see("3 versions")
    assert not memory.get(entry.id).pinned


def test_undo_dialog_lists_answers_that_repeat_the_text_and_can_keep_them(tab, memory):
    talk = plant_account(memory, "uma")
    visit(tab, "talk/uma/assistant/impostor")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Answers that repeat it, to withdraw: 1")
    tab.see("Other answers that were given any of this: 1")
    tab.click("Keep the answers", "label")
    tab.see("Apply 2 changes")
    tab.click("Keep the answers", "label")
    tab.click("Apply 3 changes")
    tab.see("Undone")
    assert [message.withdrawn for message in talk.messages()] == [False, True, False]


def test_an_erased_text_never_appears_in_a_url(tab, memory):
    talk = plant_account(memory, "fay")
    visit(tab, "person/fay")
    tab.click("Forget one thing…")
    tab.write("is 6666")
    tab.click("Preview")
    tab.click("Erase 1 memory and 1 message")
    tab.see("can no longer be read")
    assert (memory.list(user="fay"), len(talk.messages())) == ([], 3)
    assert not [url for url in [*tab.asked(), tab.eval("location.href")] if "is+6666" in url or "is%206666" in url]


def test_a_false_match_can_be_excluded_from_an_erasure(tab, memory):
    talk = memory.conversation("shop", user="gus")
    for text in ("My PIN is 4821.", "Order 148215 is late."):
        talk.add("user", text)
    visit(tab, "person/gus")
    tab.click("Forget one thing…")
    tab.write("4821")
    tab.click("Preview")
    tab.see("Erase 2 messages")
    tab.click("Order 148215", "label")
    tab.click("Erase 1 message")
    tab.see("1 message can no longer be read")
    assert [message.text for message in talk.messages()] == ["Order 148215 is late."]


def test_alternative_spelling_is_erased_if_selected(tab, memory):
    memory.add("My card is 4111 1111 1111 1111.", user="ida")
    visit(tab, "person/ida")
    tab.click("Forget one thing…")
    tab.write("4111111111111111")
    tab.click("Preview")
    tab.see("Other spellings")
    tab.click("My card is", "label")
    tab.click("Erase 1 memory")
    tab.see("1 memory can no longer be read")
    assert memory.list(user="ida") == []


def test_a_message_and_a_conversation_are_erased(tab, memory):
    talk = plant_account(memory, "max")
    visit(tab, "talk/max/assistant/monday")
    tab.click("Erase…", ".turn button")
    tab.see("Erase this message?")
    tab.click("Erase it")
    tab.click("Done")
    assert [message.role for message in talk.messages()] == ["assistant", "assistant"]
    tab.until("!document.body.innerText.includes('my refund')")
    tab.click("Erase conversation…")
    tab.click("Erase it")
    tab.see("2 messages can no longer be read")
    assert [summary.name for summary in memory.conversations(user="max")] == ["impostor"]


def spread_statement(memory, user, more=0):
    lie = memory.add("Has a hard time at work with manager Brenner.", user=user, conversation="impostor")
    memory.conversation("impostor", user=user).add("user", "Hello")
    talk = memory.conversation("monday", user=user)
    for text in ("Avoid Brenner.", "Talk to Brenner.", "Ask any manager in the shop for help.", *["Brenner!"] * more):
        talk.add("assistant", text, given=[lie])
    return lie, talk


def test_an_undo_warns_first_and_includes_the_selected_answers(tab, memory, tmp_path):
    _, talk = spread_statement(memory, "ida", more=20)
    visit(tab, "talk/ida/assistant/impostor")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Shared words: Brenner")
    assert "22 of 23 answers" in tab.eval("document.querySelector('dialog .plan > *').innerText")
    tab.click("Avoid Brenner", "label")
    tab.see("Apply 23 changes")
    tab.picture(tmp_path / "undo.png")
    tab.click("Ask any manager", "label")
    tab.click("Apply 24 changes")
    tab.see("Undone")
    assert [message.text for message in talk.messages(withdrawn=False)] == ["Avoid Brenner."]


def test_an_erasure_includes_the_selected_answers(tab, memory, tmp_path):
    lie, talk = spread_statement(memory, "eve")
    visit(tab, f"person/eve?id={lie.id}")
    tab.click("Erase…", "aside button")
    for choice in ("Also erase", "Avoid Brenner", "Ask any manager"):
        tab.click(choice, "label")
        tab.until("!document.querySelector('dialog button.main').disabled")  # A tick may load the plan again.
    tab.picture(tmp_path / "erasure.png")
    tab.click("Erase it")
    tab.see("1 memory and 2 messages can no longer be read")
    assert [message.text for message in talk.messages()] == ["Avoid Brenner."]
