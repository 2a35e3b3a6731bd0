"""An open page notices every change to what it shows, with any credential, and offers only what that may do."""

import json
from contextlib import contextmanager

import httpx
import pytest

from mnemolog import Memory
from tests.support.browser.house import House, wrote
from tests.support.browser.tabs import pass_time, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.path_names import repeat_name
from tests.support.waiting import until

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("changes"), usage="queries") as running:
        yield running


@pytest.fixture(scope="module")
def token(house):
    return house.token("program", "admin", name="support-bot")


@pytest.fixture
def memory(house, token):
    with Memory(house.server.url, token=token) as client:
        yield client


@pytest.fixture
def api(house, token):
    headers = {"authorization": f"Bearer {token}"}
    with httpx.Client(auth=repeat_name, base_url=house.server.url, headers=headers, trust_env=False) as client:
        yield client


def sign_in(tab, token):
    """Switch to a token, and let the page poll ten times as often."""
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    tab.write(token)
    tab.key("Enter")
    tab.see("Sign out")
    tab.eval("{ const real = setTimeout; window.setTimeout = (work, pause) => real(work, pause / 10); }")


def wait_until_gone(tab, text):
    fields = "[...document.querySelectorAll('input, textarea')].map((field) => field.value)"
    tab.until(f"!(document.title + location.hash + document.body.innerText + {fields}).includes({text!r})", 15)


@contextmanager
def holding_polls(tab):
    """Keep the page from polling during the block, so that it cannot see a state in between."""
    tab.eval("void Object.defineProperty(document, 'hidden', { value: true, configurable: true })")
    pass_time(tab, 1)
    yield
    tab.eval("delete document.hidden")


@pytest.mark.parametrize("role", ["program", "reader", "person"])
def test_an_erased_message_leaves_although_another_restores_the_count(tab, house, memory, role):
    talk = memory.conversation("chat", user=role)
    secret = talk.add("user", "The password is Quince.")
    talk.add("assistant", "Noted.")
    sign_in(tab, house.token(user=role) if role == "person" else house.token(role))
    visit(tab, f"talk/{role}/assistant/chat")
    tab.until("document.title.includes('Quince')")
    with holding_polls(tab):
        talk.delete_message(secret.id)
        talk.add("user", "Something else.")
    wait_until_gone(tab, "Quince")
    tab.see("Something else.")


def test_an_export_omits_what_was_erased_a_moment_ago(tab, browser, memory, token, tmp_path):
    talk = memory.conversation("chat", user="export")
    secret, _ = (talk.add("user", text) for text in ("Quince", "Hello"))
    sign_in(tab, token)
    visit(tab, "talk/export/assistant/chat")
    browser.ask("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    with holding_polls(tab):
        talk.delete_message(secret.id)
        tab.click("Export", "button")
        (path,) = until(lambda: [*tmp_path.glob("*.json")])
    assert [message["text"] for message in json.loads(path.read_bytes())] == ["Hello"]


@pytest.mark.parametrize("has_feed", [True, False])
def test_an_erased_memory_leaves_the_list_and_its_open_dialog(tab, memory, token, has_feed):
    user = f"dialog-{has_feed}"
    secret = memory.add("The password is Quince.", user=user)
    memory.add("Likes tea.", user=user)
    if not has_feed:
        sign_in(tab, token)
    visit(tab, f"person/{user}?id={secret.id}")
    tab.click("Correct…")
    tab.see("Correct this memory")
    with holding_polls(tab):
        memory.delete(secret.id)
        memory.add("Likes coffee.", user=user)
    wait_until_gone(tab, "Quince")
    tab.see("Likes coffee.")


@pytest.mark.parametrize("place", ["memories", "talks"])
def test_a_search_for_what_somebody_else_forgets_is_dropped_and_not_stored_again(tab, memory, place):
    user = f"seeker-{place}"
    for text in ("The password is Quince.", "Likes tea."):
        memory.add(text, user=user)
        memory.conversation("chat", user=user).add("user", text)
    visit(tab, f"person/{user}/assistant/{place}?q=Quince")
    tab.see("The password is Quince.")
    memory.plan_erasure(user=user, containing="Quince").apply()
    wait_until_gone(tab, "Quince")
    tab.see("Likes tea.")
    assert "Quince" not in json.dumps(memory.export(user=user), default=str)


def test_a_search_stays_when_one_of_its_hits_is_erased(tab, memory):
    doomed, _ = (memory.add(f"Likes {kind} tea.", user="drinker") for kind in ("green", "black"))
    visit(tab, "person/drinker/assistant/memories?q=tea")
    tab.see("green")
    memory.delete(doomed.id)
    wait_until_gone(tab, "green")
    tab.see("Threshold")
    assert tab.eval("location.hash").endswith("q=tea")


@pytest.mark.parametrize("has_feed", [True, False])
def test_a_hold_and_a_correction_appear_on_an_open_page(tab, memory, api, token, has_feed):
    user = f"held-{has_feed}"
    entry = memory.add("Lives in Berlin.", user=user)
    if not has_feed:
        sign_in(tab, token)
    visit(tab, f"person/{user}")
    memory.update(entry.id, text="Lives in Hamburg.")
    tab.see("Lives in Hamburg.")
    wrote(api, "PUT", f"/people/{user}/hold", reason="case 7")
    tab.see("case 7")
    assert api.delete(f"/people/{user}/hold").is_success
    wait_until_gone(tab, "Legal hold")


def test_a_new_user_appears_and_an_erased_one_leaves_the_filter(tab, memory):
    tab.eval("{ const real = setTimeout; window.setTimeout = (work, pause) => real(work, pause / 10); }")
    visit(tab, "person/Quince")
    tab.see("Nothing is stored about this user.")
    memory.add("Likes tea.", user="Quince")
    tab.see("Likes tea.")
    visit(tab, "people?q=Quince")
    memory.add("Likes tea.", user="Quince-2")
    tab.see("Quince-2")
    for user in ("Quince", "Quince-2"):
        memory.forget(user=user)
    wait_until_gone(tab, "Quince")


def test_an_open_session_shows_an_undo(tab, memory):
    event = memory.session("run", user="undone", agent="pricer").add("quoted", {"price": 7})
    visit(tab, f"session/undone/{event.session_id}")
    tab.see("1 event")
    memory.undo(user="undone", type="quoted", since=event.stored).apply()
    tab.see("1 withdrawn")


@pytest.mark.parametrize("item", ["session", "space"])
@pytest.mark.parametrize("place", ["session/dora/{}", "log", "log/said?q=Quince", "person/dora"])
def test_what_datarobots_routes_delete_leaves_every_screen(tab, api, item, place):
    space = wrote(api, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
    sessions = f"/api/v2/memory/{space}/sessions/"
    kept = wrote(api, "POST", "/api/v2/memory/new/", description="other")["memorySpaceId"]
    wrote(api, "POST", f"/api/v2/memory/{kept}/sessions/", participants=["dora"])
    session = wrote(api, "POST", sessions, participants=["dora"])["id"]
    event = {"body": {"content": "Quince"}, "emitter": {"type": "user", "id": "dora"}, "type": "message"}
    wrote(api, "POST", f"{sessions}{session}/events/", **event)
    visit(tab, place.format(session))
    is_shown = f"Boolean(document.querySelector('a[href*=\"{session}\"]'))"
    if not place.startswith("person"):
        is_shown = "document.querySelector('main').innerText.includes('Quince')"
    tab.until(is_shown)
    assert api.delete(f"{sessions}{session}/" if item == "session" else f"/api/v2/memory/{space}/").is_success
    tab.until(f"!{is_shown}", 15)

    visit(tab, f"log?q={session}")
    tab.see("Deleted content, not yet erased")
    assert "Erased content" not in tab.text()


def test_an_erasure_appears_under_erasures_and_leaves_the_logs_filter(tab, memory):
    entries = [memory.add(text, user="listed") for text in ("Medlar", "Likes tea.")]
    visit(tab, "log?q=Medlar")
    memory.delete(entries[0].id)
    wait_until_gone(tab, "Medlar")
    visit(tab, "erasures")
    tab.see(memory.forget(user="listed").id)


def test_a_token_is_only_offered_what_it_may_do(tab, house, memory):
    for agent in ("own", "other"):
        memory.add("Likes tea.", user="offers", agent=agent)
        memory.retire(memory.add("Likes gin.", user="offers", agent=agent).id)
        memory.conversation("chat", user="offers", agent=agent).add("user", "Hello")
    sign_in(tab, house.token("program", agent="own"))
    for agent, expected in (("own", True), ("other", False)):
        visit(tab, f"talk/offers/{agent}/chat")
        assert ("Erase conversation…" in tab.text()) == expected
        visit(tab, f"person/offers/{agent}/retired")
        tab.click("Likes gin.", "[role=option]")
        tab.see("History")
        for offer in ("Add memory…", "Forget one thing…", "Open one to restore it", "Restore"):
            assert (offer in tab.text()) == expected
        assert "Erase…" not in tab.read(".title")[0]

    sign_in(tab, house.token("reader"))
    visit(tab, "person/offers/own/retired")
    assert "restore" not in tab.text().lower()


def test_a_memory_never_appears_under_another_users_name(tab, memory):
    memory.add("Likes tea.", user="wrong")
    entry = memory.add("Likes gin.", user="right")
    visit(tab, f"person/wrong/assistant/memories?id={entry.id}")
    tab.see("History")
    assert (tab.read("h1"), "Likes tea." in tab.text()) == (["right"], False)


def test_a_used_link_leaves_somebody_signed_in(tab, house):
    link = house.link()
    for expected in ("Sign out", "You are still signed in"):
        tab.go("about:blank")
        tab.go(link)
        tab.see(expected)
    tab.see("Sign out")


def test_going_back_to_the_users_keeps_the_place(tab, memory):
    memory.add_many([{"text": "Likes tea.", "user": f"user-{number:03}"} for number in range(100)])
    visit(tab, "people")
    tab.eval("document.querySelector('.many .body').scrollTop = 1440")
    tab.until("document.querySelector('[data-n=\"50\"]')")
    tab.press_on("document.querySelector('[data-n=\"50\"]')")
    tab.see("Likes tea.")
    tab.eval("history.back()")
    tab.until("document.querySelector('.many .body')?.scrollTop === 1440")
