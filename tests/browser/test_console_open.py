"""What is left open follows the server too: dialogs, forms, the address and the history of the browser."""

from contextlib import ExitStack, contextmanager

import pytest

from mnemolog import Memory
from tests.support.browser.house import House, wrote
from tests.support.browser.tabs import delaying, pass_time, tab, visit  # noqa: F401 -- `tab` is a fixture

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
FIELDS = "[...document.querySelectorAll('input, textarea')].map((field) => field.value)"
EVERYTHING = f"(location.href + document.documentElement.outerHTML + {FIELDS})"
DROPPED = "the details are no longer shown"
LOST = "This page may be out of date"


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("open"), usage="queries") as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


@pytest.fixture(autouse=True)
def _poll_often(tab):
    tab.eval("{ const real = setTimeout; window.setTimeout = (work, ms) => real(work, ms === 5000 ? 300 : ms); }")


def sign_in(tab, token):
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    tab.write(token)
    tab.key("Enter")
    tab.see("Sign out")


def wait_until_gone(tab, text):
    tab.until(f"!{EVERYTHING}.includes({text!r})", 15)


def change_other_things(tab, memory, user):
    """Add to the user's data and erase another user's, and give the page time to notice."""
    memory.add("Likes coffee.", user=user)
    memory.delete(memory.add("Quince", user="stranger").id)
    pass_time(tab, 2)


@contextmanager
def holding(tab, element):
    """Press the mouse button on the element that an expression returns, and release it when the block ends."""
    point = tab.until(f"(({{ x, y }}) => ({{ x: x + 5, y: y + 5 }}))({element}.getBoundingClientRect())")
    tab.ask("Input.dispatchMouseEvent", type="mousePressed", button="left", clickCount=1, **point)
    yield
    tab.ask("Input.dispatchMouseEvent", type="mouseReleased", button="left", clickCount=1, **point)


def forget(memory, user):
    memory.plan_erasure(user=user, containing="Quince").apply()


def test_the_result_of_an_undo_drops_what_is_erased(tab, memory):
    memory.conversation("chat", user="undone").add("user", "Again Quince.")
    memory.add("Likes tea.", user="undone")
    visit(tab, "talk/undone/assistant/chat")
    tab.click("Undo…")
    tab.click("Preview")
    tab.click("Apply 1 change")
    tab.see("1 change applied")
    change_other_things(tab, memory, "undone")
    assert "Again Quince." in tab.read("dialog")[0]
    forget(memory, "undone")
    wait_until_gone(tab, "Quince")
    tab.see(DROPPED)


@pytest.mark.parametrize("kind", ["message", "event"])
def test_the_result_of_an_erasure_drops_what_was_kept_once_that_is_erased(tab, house, memory, kind):
    memory.add("Quince goes.", user=kind)
    memory.add("Likes tea.", user=kind)
    if kind == "event":
        memory.session("run", user=kind).add("typed", {"content": "Quince stays."})
    else:
        memory.conversation("chat", user=kind).add("user", "Quince stays.")
    sign_in(tab, house.token())
    visit(tab, f"person/{kind}")
    tab.click("Forget one thing…")
    tab.write("Quince")
    tab.click("Preview")
    tab.click("Quince stays.", "dialog label")
    tab.click("Erase 1 memory")
    tab.see(f"You have kept 1 {kind}.")
    change_other_things(tab, memory, kind)
    assert "Quince stays." in tab.read("dialog")[0]
    forget(memory, kind)
    wait_until_gone(tab, "Quince")
    assert DROPPED in tab.text()
    assert "You have kept" not in tab.text()


@pytest.mark.parametrize("form", ["forget", "asked", "typed"])
def test_a_form_is_cleared_only_when_what_it_quotes_is_erased(tab, memory, form):
    memory.add("Likes tea.", user=form)
    if form == "typed":
        memory.add("My safe code is Quince.", user=form)
    else:
        memory.conversation("chat", user=form).add_many(
            [{"role": "user", "text": text} for text in ("Hello", "My safe code is Quince.")]
        )
    memory.wait_indexed(user=form)
    visit(tab, f"person/{form}")
    tab.click("Forget one thing…" if form == "forget" else "Try a question")
    tab.write("code is Quince")
    if form == "asked":
        tab.click("Show the context")
        tab.see("As the model would get it")
    change_other_things(tab, memory, form)
    assert "code is Quince" in tab.eval(FIELDS)
    forget(memory, form)
    wait_until_gone(tab, "Quince")
    tab.see("so it was cleared")


def test_an_erased_type_is_no_longer_suggested(tab, memory):
    run = memory.session("run", user="types")
    secret, _ = run.add_many([{"type": "t.Quince"}, {"type": "paid"}])
    visit(tab, "person/types")
    tab.click("Undo…")
    tab.until("document.querySelectorAll('datalist option').length === 2")
    run.delete_event(secret.sequence)
    wait_until_gone(tab, "Quince")


@pytest.mark.parametrize("place", ["person/back/assistant/memories", "log", "people"])
def test_back_does_not_bring_an_erased_search(tab, memory, place):
    memory.add("Likes tea.", user="back")
    memory.add("The code is Medlar.", user="Medlar" if place == "people" else "back")
    visit(tab, f"{place}?q=Medlar")
    tab.see("Medlar")
    tab.click("System", "nav a")
    tab.see("Checked at")
    if place == "people":
        memory.forget(user="Medlar")
    else:
        memory.plan_erasure(user="back", containing="Medlar").apply()
    tab.eval("history.back()")
    tab.until("document.querySelector('input[type=search]')")
    wait_until_gone(tab, "Medlar")


@pytest.mark.parametrize(
    "place", ["person/{user}", "talk/{user}/assistant/chat", "session/{user}/{id}", "log?q={user}"]
)
def test_an_erased_users_name_leaves_the_address_and_the_titles(tab, memory, place):
    user = f"Damson-{place[:3]}"
    memory.add("Likes tea.", user=user)
    memory.conversation("chat", user=user).add("user", "Hello")
    event = memory.session("run", user=user).add("paid")
    visit(tab, place.format(user=user, id=event.session_id))
    tab.see(user)
    memory.forget(user=user)
    wait_until_gone(tab, user)


@pytest.mark.parametrize(("user", "is_erased"), [("Rowan", True), ("Hazel", False)])
def test_the_logs_filter_is_cleared_if_its_matches_are_erased_during_a_reload(tab, house, memory, user, is_erased):
    """Deleting a space makes the log search again. Erasing a user deletes their space first."""
    memory.add("Likes tea.", user=user)
    api = house.agent("support-bot")
    space = wrote(api, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
    searches = f"{house.server.url}/console/api/audit/changes?find={user}"
    visit(tab, f"log?q={user}")
    tab.until_answered(searches, 2)  # The first page and the feed.
    with delaying(tab, "GET", "/audit/changes") as wait_for_request:
        assert api.delete(f"/api/v2/memory/{space}/").is_success
        wait_for_request()
        if is_erased:
            memory.forget(user=user)
    if is_erased:
        wait_until_gone(tab, user)
    else:
        tab.until_answered(searches, 4)
        assert tab.eval(FIELDS) == [user]


def test_an_erased_users_name_leaves_the_logs_filter_although_others_mention_it(tab, memory):
    memory.add("Likes tea.", user="Sloe")
    memory.add("Knows Sloe.", user="friend")
    visit(tab, "log?q=Sloe")
    tab.see("Likes tea.")
    memory.forget(user="Sloe")
    tab.until(f"!(location.href + {FIELDS}).includes('Sloe')")


def test_an_erased_conversations_name_leaves_the_address(tab, house, memory):
    memory.add("Likes tea.", user="named")
    talk = memory.conversation("safe-Quince", user="named")
    talk.add("user", "Hello")
    sign_in(tab, house.token("reader"))
    visit(tab, "talk/named/assistant/safe-Quince")
    talk.delete()
    tab.see("This conversation does not exist, or has been erased.")
    wait_until_gone(tab, "Quince")


def test_a_users_preview_follows_additions_and_holds(tab, house, memory):
    memory.add("Likes tea.", user="john")
    visit(tab, "person/john")
    tab.click("Erase…")
    tab.see("This erases")
    memory.add("Likes gin.", user="john")
    tab.until("document.querySelector('.tally b').innerText === '2'")
    wrote(house.agent("legal", "admin"), "PUT", "/people/john/hold", reason="case 17")
    tab.see("This user is under a legal hold")


def test_a_preview_that_refreshes_itself_claims_no_click_and_offers_no_empty_plan(tab, memory):
    talk = memory.conversation("chat", user="growing")
    memory.add("Likes tea.", user="growing")
    talk.add("user", "Quince")
    visit(tab, "person/growing")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Apply 2 changes")
    talk.add("user", "Quince again")
    tab.see("Apply 3 changes")
    assert "nothing was applied" not in tab.text()
    memory.undo(user="growing", writer="token/support-bot").apply()
    tab.see("There is nothing to undo.")
    assert tab.read("dialog .end")[0] == "Cancel"


def test_a_tick_counts_although_a_plan_arrives_while_the_button_is_down(tab, memory):
    for text in ("Quince one.", "Quince two.", "Quince three."):
        memory.add(text, user="ticks")
    visit(tab, "person/ticks")
    tab.click("Forget one thing…")
    tab.write("Quince")
    tab.click("Preview")
    tab.see("Erase 3 memories")
    with ExitStack() as mouse:
        with delaying(tab, "POST", "/forget/preview") as wait_for_request:
            tab.press_on("document.querySelector('dialog [type=checkbox]')")
            wait_for_request()
            mouse.enter_context(holding(tab, "document.querySelectorAll('dialog [type=checkbox]')[1]"))
        pass_time(tab, 1.5)
    tab.see("Erase 1 memory", 10)


@pytest.mark.parametrize(("element", "result"), [(".memory", "History"), (".tabs a:nth-child(2)", "Greeting")])
def test_a_click_counts_although_the_history_arrives_while_the_button_is_down(tab, memory, element, result):
    memory.add("Likes tea.", user=result[:3])
    memory.conversation("Greeting", user=result[:3]).add("user", "Hello")
    with ExitStack() as mouse:
        with delaying(tab, "GET", "/audit/history") as wait_for_request:
            tab.eval(f"location.hash = '#/person/{result[:3]}'")
            wait_for_request()
            mouse.enter_context(holding(tab, f"document.querySelector({element!r})"))
        tab.see("Changes")
        assert result not in tab.text()
    tab.see(result, 15)


@pytest.mark.parametrize("change", ["erased", "left"])
def test_a_log_row_does_not_open_if_it_is_gone_when_the_button_is_released(tab, memory, change):
    user = f"pressed-{change}"
    secret = memory.add("Quince", user=user)
    memory.add("Likes tea.", user=user)
    visit(tab, f"log?q={user}")
    with holding(tab, "[...document.querySelectorAll('.line')].find((row) => row.innerText.includes('Quince'))"):
        if change == "erased":
            memory.delete(secret.id)
        else:
            visit(tab, "system")
        wait_until_gone(tab, "Quince")
    assert "Quince" not in tab.text()


def test_an_open_memory_says_that_it_has_been_erased(tab, memory):
    memory.add("Likes tea.", user="pane")
    secret = memory.add("Quince", user="pane")
    visit(tab, f"person/pane?id={secret.id}")
    tab.see("History")
    memory.delete(secret.id)
    tab.see("This memory does not exist, or has been erased.", 10)


@pytest.mark.parametrize("role", ["admin", "eraser", "publisher"])
def test_a_credential_that_cannot_read_is_told_so(tab, house, role):
    sign_in(tab, house.token(role))
    tab.see("This credential cannot read data", 10)
    assert "`" not in tab.text()


@pytest.mark.parametrize("role", ["auditor", "reader"])
def test_a_page_says_while_it_has_lost_the_server(tab, house, memory, role):
    memory.add("Likes tea.", user="lost")
    if role == "reader":
        sign_in(tab, house.token(role))
    visit(tab, "person/lost")
    house.killed()
    try:
        tab.see(LOST, 15)
    finally:
        house.again()
    wait_until_gone(tab, LOST)
    tab.see("Likes tea.")
