"""A destructive dialog applies the plan that it shows, only when that is confirmed, and reports what happened."""

import json

import pytest

from mnemolog import SHARED, Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import delaying, intercept, pass_time, stop_polling, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.models import serving

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
BUTTON = "document.querySelector('dialog .end .main')"
CHANGED = "The data has changed since the preview"
LOSE_RESPONSE = "async (send) => { await send(); throw new TypeError('lost'); }"


@pytest.fixture(scope="module")
def model():
    with serving() as running:
        yield running.reset()


@pytest.fixture(scope="module")
def house(browser, model, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("plans"), shared="true", extract_url=model.url, extract_model="notes") as house:
        yield house


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


def preview_forgetting(tab, user, text):
    visit(tab, f"person/{user}")
    tab.click("Forget one thing…")
    tab.write(text)
    tab.click("Preview")
    tab.until("document.querySelector('dialog .plan p')")


def preview_undo(tab, user):
    visit(tab, f"talk/{user}/assistant/impostor")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Nothing has changed yet")


def plant_account(memory, user, account="6666"):
    memory.conversation("impostor", user=user).add("user", f"My account is {account}.")
    lie = memory.add(f"The account is {account}.", user=user, conversation="impostor")
    talk = memory.conversation("monday", user=user)
    talk.add("user", "Where does my refund go?")
    talk.add("assistant", f"It goes to {account}.", given=[lie])
    return lie, talk


def list_writes(tab):
    requests = [event["request"] for name, event in tab.events if name == "Network.requestWillBeSent"]
    return [one["url"] for one in requests if one["method"] == "DELETE" or one["url"].endswith(("/forget", "/undo"))]


@pytest.mark.parametrize("action", ["forget", "undo"])
def test_the_second_click_on_preview_applies_nothing(tab, memory, action):
    user = f"double-{action}"
    plant_account(memory, user)
    visit(tab, f"talk/{user}/assistant/impostor" if action == "undo" else f"person/{user}")
    tab.click("Undo…" if action == "undo" else "Forget one thing…")
    if action == "forget":
        tab.write("6666")
    # Click the new button as soon as it appears, as the second click of a double click would.
    press = f"() => /^(Erase|Apply)/.test({BUTTON}.textContent) && !window.pressed && (pressed = 1, {BUTTON}.click())"
    tab.eval(f"new MutationObserver({press}).observe(document.querySelector('dialog'), {{ childList: true }})")
    tab.click("Preview")
    tab.until(f"window.pressed && !{BUTTON}.disabled")

    point = tab.eval(f"(({{ x, y }}) => ({{ x: x + 9, y: y + 9 }}))({BUTTON}.getBoundingClientRect())")
    tab.click_at(point, count=2)
    tab.key("Enter")
    pass_time(tab, 0.3)
    assert list_writes(tab) == []
    assert len(memory.list(user=user)) == 1


def test_enter_erases_a_message_only_on_the_button(tab, memory):
    question = memory.conversation("pin", user="enter").add("user", "My account is 6666.")
    memory.conversation("later", user="enter").add("assistant", "Your account is 6666.", given=[question])
    visit(tab, "talk/enter/assistant/pin")
    tab.click("Erase…", ".turn button")
    tab.until(f"{BUTTON}?.disabled === false")
    tab.key("Enter")
    tab.eval("document.querySelector('dialog input').focus()")
    tab.key("Enter")
    pass_time(tab, 0.3)
    assert list_writes(tab) == []

    tab.eval(f"{BUTTON}.focus()")
    tab.key("Enter")
    tab.see("1 message can no longer be read")


def test_forgetting_shows_the_servers_warnings_before_and_after(tab, memory):
    memory.add("The door code is 7391.", user=SHARED)
    preview_forgetting(tab, SHARED, "7391")
    tab.see("answers that repeat a shared memory are not erased")
    tab.click("Erase 1 memory")
    tab.see("1 memory can no longer be read")
    tab.see("answers that repeat a shared memory are not erased")


def test_forgetting_erases_the_events_of_a_user_who_has_only_sessions(tab, memory):
    run = memory.session("login", user="sessions")
    run.add("typed", {"padding": "word " * 400, "password": "Quince"})
    run.add("opened")
    preview_forgetting(tab, "sessions", "Quince")
    assert tab.read("dialog mark") == ["Quince"]
    tab.click("Erase 1 event")
    tab.see("1 event can no longer be read")
    assert [event.type for event in run.events()] == ["opened"]


def test_one_event_is_erased_from_its_session(tab, memory):
    run = memory.session("order", user="single")
    first, _ = run.add_many([{"type": "paid", "body": {"card": "Quince"}}, {"type": "shipped"}])
    visit(tab, f"session/single/{first.session_id}")
    tab.see("written by support-bot")
    tab.click("Erase…", ".turn button")
    tab.click("Erase it")
    tab.see("1 event can no longer be read")
    tab.click("Download the receipt")
    tab.see(f"mnemolog-verify receipt erasure-{first.session_id}-0.json", 60)
    tab.click("Done")
    tab.see("Event 0 was erased")
    assert [event.type for event in run.events()] == ["shipped"]


def test_a_writers_events_are_withdrawn_from_the_log_and_reinstated(tab, house, memory):
    run = memory.session("refunds", user="rita")
    good = run.add("approved")
    with Memory(house.server.url, token=house.token(name="bad-deploy")) as bad:
        bad.session("refunds", user="rita").add("approved", {"euros": 9999})
    visit(tab, "log")
    tab.click("9999", "[role=row]")
    tab.click("Undo…", "aside button")
    tab.click("Preview")
    tab.see("Events to withdraw from queries: 1")
    tab.click("Apply 1 change")
    tab.see("Events withdrawn: 1")
    assert run.events() == [good]
    tab.click("Done")
    tab.see("Event 1, by an undo")

    visit(tab, f"session/rita/{good.session_id}")
    tab.see("1 event, 1 withdrawn")
    assert "written by bad-deploy" in tab.read(".turn")[1]
    assert "updated" not in tab.read(".turn")[1]

    visit(tab, "log")
    tab.click("Event 1, by an undo", "[role=row]")
    tab.click("Reverse this undo…", "aside button")
    tab.click("Apply 1 change")
    tab.see("Events reinstated: 1")
    visit(tab, f"session/rita/{good.session_id}")
    tab.see("2 events")


def test_the_events_of_a_user_who_has_only_sessions_are_undone_from_the_users_page(tab, house, memory):
    with Memory(house.server.url, token=house.token(name="scorer")) as scorer:
        scorer.session("run", user="olga").add("scored")
    visit(tab, "person/olga")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Written by scorer about olga.")
    tab.click("Apply 1 change")
    tab.see("Events withdrawn: 1")
    assert memory.events(user="olga") == []


def test_an_undo_is_planned_again_when_a_tick_changes(tab, memory, model):
    learned = "Wants the refund sent quickly and safely by pigeon."
    _, talk = plant_account(memory, "ticks", "6666, by pigeon")
    talk.add("user", "I want my refund sent quickly and safely.")
    model.says = [(learned, [3])]
    talk.learn()
    model.reset()
    preview_undo(tab, "ticks")
    tab.see("Memories to retire: 2")
    tab.click("It goes to 6666", "label")
    tab.see("Memories to retire: 1")
    assert tab.eval("document.activeElement.type") == "checkbox"
    tab.click("Apply 2 changes")
    tab.see("2 changes applied")
    assert [entry.text for entry in memory.list(user="ticks")] == [learned]


@pytest.mark.parametrize("moment", ["before the click", "after the last check"])
def test_an_answer_that_is_stored_after_the_preview_is_shown_before_it_is_withdrawn(tab, memory, moment):
    user = moment.split()[0]
    lie, talk = plant_account(memory, user)
    preview_undo(tab, user)
    with delaying(tab, "POST", "/undo/preview" if user == "before" else "/undo") as wait_for_request:
        tab.click("Apply 3 changes")
        wait_for_request()
        talk.add("assistant", "Once more: 6666.", given=[lie])
    tab.see(CHANGED)
    assert not any(message.withdrawn for message in talk.messages())
    tab.click("Apply 4 changes")
    tab.see("4 changes applied")
    assert "Once more: 6666." in tab.read("dialog")[0]


def test_a_memory_that_is_learned_after_the_last_check_is_shown_before_it_is_erased(tab, memory):
    talk = memory.conversation("home", user="learner")
    talk.add("user", "I live in Lisbon.")
    preview_forgetting(tab, "learner", "Lisbon")
    with delaying(tab, "POST", "/forget") as wait_for_request:
        tab.click("Erase 1 message")
        wait_for_request()
        talk.learn()
    tab.see(CHANGED)
    assert len(talk.messages()) == 1
    tab.click("Erase 1 memory and 1 message")
    tab.see("1 memory and 1 message can no longer be read")


def test_erasing_a_conversation_counts_what_it_has_now(tab, memory):
    stop_polling(tab)
    talk = memory.conversation("home", user="counts")
    talk.add("user", "Hello")
    visit(tab, "talk/counts/assistant/home")
    talk.add("assistant", "Hello!")
    tab.click("Erase conversation…")
    tab.see("has 2 messages")
    talk.add("user", "I live in Lisbon.")
    talk.learn()
    learned = len(memory.list(user="counts"))
    tab.click("Erase it")
    tab.see(CHANGED)
    tab.see(f"Memories: {learned}")
    tab.click("Erase it")
    tab.see("and 3 messages can no longer be read")
    assert memory.conversations(user="counts") == []


def test_a_conversation_that_keeps_changing_is_never_erased_unseen(tab, memory):
    stop_polling(tab)
    talk = memory.conversation("home", user="chatty")
    talk.add("user", "Hello")
    visit(tab, "talk/chatty/assistant/home")
    tab.click("Erase conversation…")
    for count in range(1, 5):
        tab.see(f"has {count} message")
        talk.add("user", "Hello again")
        tab.click("Erase it")
    tab.see("has 5 messages")
    assert len(talk.messages()) == 5


def test_a_dialog_closes_when_the_session_has_ended(browser, house, memory):
    memory.add("My PIN is 4821.", user="leaver")
    tab = browser.tab(house.link())
    tab.see("Sign out")
    preview_forgetting(tab, "leaver", "4821")
    tab.see("Erase 1 memory")
    tab.eval("fetch('console/api/session', {method: 'DELETE', headers: {'x-console': '1'}}).then(() => 0)")
    # The page may notice the change by itself, or only when the button is pressed.
    tab.until("(document.querySelector('dialog .danger')?.click(), document.body.innerText.includes('Sign in to'))")
    assert "4821" not in tab.text()
    tab.ask("Page.close")


def test_a_busy_writer_cannot_prevent_a_users_erasure(tab, memory):
    stop_polling(tab)
    memory.add("Note 1.", user="busy")
    visit(tab, "person/busy")
    tab.click("Erase…")
    tab.click("Continue")
    tab.write("busy")
    for count in (1, 2, 3):
        tab.see(f"Erase {count} record")
        memory.add(f"Note {count + 1}.", user="busy")
        tab.click(f"Erase {count} record")
    tab.see("Nothing is left of this user", 60)
    tab.see("4 records")


def test_a_double_click_opens_one_dialog(tab, memory):
    entry = memory.add("Likes tea.", user="stack")
    visit(tab, f"person/stack?id={entry.id}")
    tab.click("Erase…", "aside button", times=2)
    tab.until(f"{BUTTON}?.disabled === false")
    pass_time(tab, 0.3)
    assert len(tab.read("dialog")) == 1


def test_a_double_click_loads_older_erasures_once(tab):
    """The server's responses are faked, because a real second page would need over a hundred erasures."""

    def answer_with(identifier, next_cursor):
        item = {"id": identifier, "kind": "person", "time": "2026-01-01T00:00:00Z", "actor": "a", "things": 1}
        return f"async () => Response.json({json.dumps({'items': [item], 'waiting': [], 'next': next_cursor})})"

    intercept(tab, "GET", "/audit/erasures", answer_with("newer", "1.00000000-0000-0000-0000-000000000000"))
    visit(tab, "erasures")
    intercept(tab, "GET", "/audit/erasures", answer_with("older", None))
    with delaying(tab, "GET", "/audit/erasures"):
        tab.click("Show older", times=2)
    tab.until("document.querySelectorAll('.checks .mono').length > 1")
    assert tab.read(".checks .mono") == ["newer", "older"]
    assert not [url for url in tab.asked() if "before=" in url]


def test_the_preview_shows_a_match_that_lies_deep_in_a_text(tab, memory):
    memory.add("A long story. " * 200 + "The PIN is Quince-4821, by the way.", user="deep")
    preview_forgetting(tab, "deep", "quince-4821")
    assert tab.read("dialog mark") == ["Quince-4821"]


def test_enter_opens_the_user_with_exactly_that_name_and_back_keeps_the_filter(tab, memory):
    for user in ("user17", "user170"):
        memory.add("Likes tea.", user=user)
    visit(tab, "people")
    tab.until("document.querySelector('.line')?.innerText.startsWith('user170')")
    tab.key("/")
    tab.write("user17")
    tab.key("Enter")
    tab.see("Forget one thing…")
    assert tab.read("h1") == ["user17"]
    tab.eval("history.back()")
    tab.until("document.getElementById('filter')?.value === 'user17'")


def test_a_lost_response_is_reported_as_what_happened(tab, memory):
    memory.add("The PIN is 4821.", user="lost")
    memory.add("Likes tea.", user="lost")
    preview_forgetting(tab, "lost", "4821")
    intercept(tab, "POST", "/forget", LOSE_RESPONSE)
    tab.click("Erase 1 memory")
    tab.see("1 memory can no longer be read")
    assert [entry.text for entry in memory.list(user="lost")] == ["Likes tea."]


def test_a_condition_is_never_rounded(tab, memory):
    """If the numbers were rounded, the first condition would match a different id, and the second the rate 0.1."""
    memory.add("Even.", user="digits", metadata={"id": 2**53, "rate": 0.1})
    memory.add("Odd.", user="digits", metadata={"id": 2**53 + 1})
    visit(tab, "person/digits")
    for condition, shown in ((f'{{"id": {2**53 + 1}}}', "Odd."), ('{"rate": 0.10000000000000000001}', "exactly")):
        tab.click("Forget one thing…")
        tab.key("Tab")
        tab.write(condition)
        tab.key("Enter")
        (text,) = tab.until("document.querySelector('dialog :is(.hit, .bad)')") and tab.read("dialog :is(.hit, .bad)")
        assert shown in text
        tab.click("Cancel")
    tab.click("Odd.", "[role=option]")
    tab.see(str(2**53 + 1))


def test_a_correction_needs_a_text_and_a_current_memory(tab, memory):
    entry = memory.add("Likes tea.", user="edit")
    visit(tab, f"person/edit?id={entry.id}")
    tab.click("Correct…")
    tab.eval("document.querySelector('textarea').select()")
    tab.write("   ")
    tab.click("Save")
    tab.see("A memory needs a text.")
    memory.retire(entry.id)
    tab.press_on("document.querySelector('textarea')")
    tab.write("Likes coffee.")
    tab.click("Save")
    tab.see("has been retired meanwhile")
