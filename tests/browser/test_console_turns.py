"""The console shows a turn's tool calls, and the context for a trial question without storing it."""

import json
import re

import pytest

from mnemolog import Memory, SessionEvent
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.files import find_files

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("turns"), usage="queries") as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


def read_texts(tab, selector):
    return tab.eval(f"[...document.querySelectorAll({selector!r})].map((node) => node.textContent)")


def read_calls(tab):
    read = "(call) => [...call.querySelectorAll('b, .data')].map((node) => node.textContent)"
    return tab.eval(f"[...document.querySelectorAll('.call')].map({read})")


def tool_use(call_id, name, **arguments):
    return {"type": "tool_use", "id": call_id, "name": name, "input": arguments}


def test_each_tool_call_is_shown_with_its_arguments_and_result(tab, memory):
    chat = memory.conversation("order", user="ann")
    turn = chat.begin_turn("Where are my parcels?")
    calls = [tool_use("a", "track", id=2**60 + 1), tool_use("b", "track", id=MARKUP), tool_use("c", MARKUP)]
    turn.finish([{"type": "text", "text": "Let me look."}, *calls])
    chat.add_results(turn, {"b": f"Lost {MARKUP}", "a": "In Oslo"})
    turn.finish({"role": "assistant", "tool_calls": [{"function": {"name": "read_log", "arguments": {}}}]})
    log = "Scanned. " * 200 + "The end."
    chat.add_results(turn, {"read_log": log})
    turn.finish("One is in Oslo.")
    visit(tab, "talk/ann/assistant/order")
    assert "The end." not in tab.text()
    tab.click("Show all", ".call button")
    assert read_calls(tab) == [
        ["track", f'{{"id": {2**60 + 1}}}', "In Oslo"],
        ["track", f'{{"id": "{MARKUP}"}}', f"Lost {MARKUP}"],
        [MARKUP, "{}"],
        ["read_log", "{}", log],
    ]
    assert read_texts(tab, ".bubble") == ["Where are my parcels?", "Let me look.", "One is in Oslo."]
    tab.click("Why did it say that?", ".turn:last-child button")
    tab.see("Tool calls in this turn")
    tab.click("In Oslo", "aside a")
    tab.until("document.querySelector('.result.chosen')?.textContent.includes('In Oslo')")
    tab.size(320, 640)
    assert tab.eval("document.querySelector('main').scrollWidth <= 320")
    tab.size(1280, 860)
    tab.click("Erase…", ".result.chosen button")
    tab.until("document.querySelector('dialog')?.textContent.includes('In Oslo')")


def test_answers_appear_under_their_questions_and_unanswered_questions_are_pending(tab, memory):
    chat = memory.conversation("guarded", user="bea")
    first = chat.begin_turn("First?").finish("Old.")
    chat.begin_turn("Stopped?", pending=True)
    chat.begin_turn("Passed?", pending=True).finish("Yes.")
    chat.regenerate(first.id).finish("New.")
    visit(tab, "talk/bea/assistant/guarded")
    assert read_texts(tab, ".bubble") == ["First?", "New.", "Stopped?", "Passed?", "Yes."]
    assert read_texts(tab, ".pending .bubble") == ["Stopped?"]
    assert read_texts(tab, ".talk .chip") == ["pending"]
    tab.click("Why did it say that?", ".turn:last-child button")
    tab.see("Earlier in this chat")
    assert read_texts(tab, ".earlier a") == ["First?"]  # Excludes the later answer and the pending question.


def test_a_question_is_no_longer_shown_as_pending_once_a_later_message_accepts_it(tab, memory):
    chat = memory.conversation("interrupted", user="bea")
    chat.add("user", "Interrupted?", metadata={"mnemolog.pending": "a"})
    chat.add("user", "Stopped?", metadata={"mnemolog.pending": "b", "mnemolog.accepts": "a"})
    visit(tab, "talk/bea/assistant/interrupted")
    assert read_texts(tab, ".pending .bubble") == ["Stopped?"]


def test_the_explanation_shows_the_start_and_end_of_a_long_chat(tab, memory):
    chat = memory.conversation("trip", user="cem")
    texts = [f"Message {number} {MARKUP}" for number in range(20)]
    chat.add_many([{"role": ("user", "assistant")[number % 2], "text": text} for number, text in enumerate(texts)])
    chat.begin_turn("Write the itinerary.").finish("Day one.")
    visit(tab, "talk/cem/assistant/trip")
    tab.click("Why did it say that?", ".turn:last-child button")
    tab.see("8 more messages")
    assert read_texts(tab, ".earlier a") == texts[:2] + texts[-10:]


def test_try_a_question_shows_the_context_without_storing_the_query(tab, house, memory):
    memory.add(f"Dora is allergic to peanuts. {MARKUP}", user="dora")
    memory.conversation("dinner", user="dora").add("user", "I had peanuts in a satay once.")
    question = "Is Dora allergic to peanuts in a satay, quokkaberry?"

    def ask(place):
        visit(tab, place)
        tab.click("Try a question", "button")
        tab.write(question)
        tab.click("Show the context", "button")
        tab.see("As the model would get it")
        return read_texts(tab, "aside pre")[0]

    shown = ask("person/dora")
    assert "allergic to peanuts" in shown
    assert "satay once" in shown
    assert "satay once" not in ask("talk/dora/assistant/dinner")
    visit(tab, "person/dora/assistant/reads")
    tab.see("inspection")
    assert "quokkaberry" not in json.dumps([tab.text(), tab.asked(), memory.export(user="dora")], default=str)
    assert not find_files(house.folder, b"quokkaberry")
    assert shown == memory.context(question, user="dora").text
    assert "quokkaberry" in json.dumps(memory.export(user="dora"), default=str)  # An agent's queries are recorded.


def test_the_log_shows_roles_and_tool_calls(tab, memory):
    chat = memory.conversation("weather", user="logan")
    turn = chat.begin_turn("Will it rain?")
    turn.finish([tool_use("a", "forecast", town=MARKUP)])
    chat.add_results(turn, {"a": "Dry"})
    turn.finish("No.")

    visit(tab, "log?q=logan")

    for row in (
        "user: Will it rain?",
        f'assistant: calls forecast({{"town": "{MARKUP}"}})',
        "tool: Dry",
        "assistant: No.",
    ):
        tab.see(row)


def test_a_session_shows_its_name_and_each_event_as_of_the_selected_time(tab, memory):
    order = memory.session(f"order {MARKUP}", user="ida", agent="shop")
    first_body = {"parcel": "ZX81", "carrier": {"a.b": MARKUP}, "secret": "sk-1"}
    new_body = {"parcel": 2**60 + 1, "carrier": {"a.b": MARKUP}}
    order.add("shipped", first_body)
    order.add("note", {"content": "Refunded.", "amount": 12})
    order.add(MARKUP)
    erased = order.add("private", {"pin": "Quince"})
    order.delete_event(erased.sequence)
    order.update(0, type="returned", body=new_body)

    visit(tab, "person/ida")
    tab.see("3 events")
    tab.click(f"order {MARKUP}")
    tab.see("3 events, and 1 erased or expired")
    assert read_texts(tab, "h1") == [f"order {MARKUP}"]
    assert read_texts(tab, ".turn .chip") == ["returned", "note", MARKUP]
    assert [json.loads(text) for text in read_texts(tab, ".data")] == [new_body, {"amount": 12}]
    assert read_texts(tab, ".bubble") == ["Refunded."]
    assert "No body." in tab.text()

    tab.click("‹")  # noqa: RUF001 -- the button's label
    tab.see("sk-1")
    assert read_texts(tab, ".turn .chip")[0] == "shipped"
    assert json.loads(read_texts(tab, ".data")[0]) == first_body


def test_a_long_session_is_loaded_in_pages(tab, memory):
    watch = memory.session("watch", user="monitor")
    for start in (0, 125):
        watch.add_many({"type": "tick", "body": {"content": f"Tick {start + number}"}} for number in range(125))
    watch.update(0, body={"content": "Corrected"})
    watch.delete_event(249)

    visit(tab, "person/monitor")
    tab.click("watch")
    tab.see("249 events · showing 149 to 248")
    assert read_texts(tab, "h1") == ["watch"]
    assert read_texts(tab, ".bubble") == [f"Tick {number}" for number in range(149, 249)]

    tab.click("Show earlier events")
    tab.see("showing 49 to 248")
    tab.click("Show earlier events")
    tab.see("249 events, and 1 erased or expired")
    assert read_texts(tab, ".bubble") == ["Corrected", *(f"Tick {number}" for number in range(1, 249))]
    assert "Show earlier events" not in tab.text()
    assert not [url for url in tab.asked() if "audit/history" in url]


@pytest.mark.parametrize(("user", "place"), [("system", ""), ("chatty", "/assistant/talks")])
def test_a_users_sessions_are_loaded_in_pages(tab, memory, user, place):
    if place:
        memory.add("Likes tea.", user=user)
    with memory.publisher() as publisher:
        events = [SessionEvent(user=user, session=f"run-{number}", type="tick") for number in range(105)]
        receipts = [publisher.publish(event) for event in events]
        publisher.outcomes(receipts)
    memory.wait_visible(*receipts)

    def list_names():
        return re.findall(r"run-\d+", tab.text())

    visit(tab, f"person/{user}{place}")
    tab.see("100+")
    assert list_names() == [f"run-{number}" for number in range(104, 4, -1)]
    tab.click("Show older sessions", "button")
    tab.see("run-0")
    assert list_names() == [f"run-{number}" for number in range(104, -1, -1)]
    assert "Show older sessions" not in tab.text()
