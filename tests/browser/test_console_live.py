"""Open screens follow the server: the live log, its words and receipts, System, sessions, and erased content."""

import json
import threading
from datetime import UTC, datetime, timedelta

import httpx
import pytest

from mnemolog import Memory
from mnemolog.audit import verifier
from tests.support.browser.house import House, wrote
from tests.support.browser.tabs import pass_time, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.path_names import repeat_name
from tests.support.waiting import until
from tests.support.web import served

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("live"), usage="queries") as running:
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


@pytest.fixture
def download(browser, tmp_path):
    """Return a function that clicks a button, and returns the file that this downloads."""
    browser.ask("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))

    def click(tab, label):
        earlier = set(tmp_path.glob("*.json"))
        tab.click(label, "button")
        (path,) = until(lambda: set(tmp_path.glob("*.json")) - earlier)
        return path

    return click


def verify(path):
    return verifier.main(["receipt", str(path), "--trust", json.loads(path.read_bytes())["key"]])


def wait_until_gone(tab, text, seconds=15):
    tab.until(f"!(document.title + document.body.innerText).includes({text!r})", seconds)


def count_open_feeds(tab):
    events = list(tab.events)
    asked = [said for name, said in events if name == "Network.requestWillBeSent"]
    feeds = {said["requestId"] for said in asked if said["request"]["headers"].get("Accept") == "text/event-stream"}
    return len(feeds - {said["requestId"] for name, said in events if name.startswith("Network.loadingF")})


def open_dr_session(api, user):
    space = wrote(api, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
    session = wrote(api, "POST", f"/api/v2/memory/{space}/sessions/", participants=[user])["id"]
    return session, f"/api/v2/memory/{space}/sessions/{session}/events/"


def add_dr_event(api, path, user, text):
    wrote(api, "POST", path, body={"content": text}, emitter={"type": "user", "id": user}, type="message")


# ---- the live log


def test_the_log_shows_each_entry_once_whatever_is_erased(tab, memory):
    doomed = [memory.add(f"Doomed {number}.", user="once") for number in range(3)]
    tab.size(1280, 3000)
    visit(tab, "log?q=once")
    # Delay the responses, so that any reload of the rows would be overtaken by the feed.
    slow = "(...given) => real(...given).then((got) => new Promise((go) => setTimeout(go, 300, got)))"
    tab.eval(f"{{ const real = fetch; window.fetch = {slow}; }}")
    run = memory.session("run", user="once")
    for number in range(40):
        run.add("tick", {"content": f"#{number}"})
        pass_time(tab, 0.03)
        if number % 10 == 5 and doomed:
            memory.delete(doomed.pop().id)
    tab.see("#39")
    wait_until_gone(tab, "Doomed")
    pass_time(tab, 0.7)
    ticks = [line.split("#")[1].split()[0] for line in tab.read(".line") if "#" in line]
    assert ticks == [str(number) for number in reversed(range(40))]


def test_an_erasure_keeps_the_pause_and_the_details_unless_they_are_erased(tab, memory):
    kept, other = (memory.add(text, user="pause") for text in ("Kept open.", "Unrelated."))
    visit(tab, "log")
    tab.click("Pause")
    tab.click("Kept open.", "[role=row]")
    memory.add("Held back.", user="pause")
    memory.delete(other.id)
    wait_until_gone(tab, "Unrelated.")
    assert "Held back." not in tab.text()
    assert "Kept open." in tab.read("aside")[0]
    memory.delete(kept.id)
    wait_until_gone(tab, "Kept open.")


def test_a_search_leaves_the_typing_alone_and_ends_the_last_feed(tab, memory):
    memory.session("run-42", user="typist").add("started")
    visit(tab, "log")
    tab.key("/")
    for typed in ("r", "ru", "run", "run-", "run-4", "run-42"):
        tab.write(typed[-1])
        tab.until(f"location.hash.endsWith('q={typed}')")
        pass_time(tab, 0.15)
    assert tab.eval("document.activeElement.value") == "run-42"
    until(lambda: count_open_feeds(tab) == 1)


def test_a_screen_that_is_left_does_nothing_more(tab):
    visit(tab, "log")
    field = "document.getElementById('filter')"
    tab.eval(f"{field}.value = 'x', {field}.dispatchEvent(new Event('input')), location.hash = '#/system'")
    tab.see("All is well")
    pass_time(tab, 0.6)
    assert (tab.read("h1"), tab.eval("location.hash")) == (["System"], "#/system")

    visit(tab, "log")
    until(lambda: count_open_feeds(tab) == 1)
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    until(lambda: count_open_feeds(tab) == 0)


def test_the_filter_finds_edits_numbers_keys_and_commands(tab, memory):
    run = memory.session("nightly-77", user="filter", agent="pricer")
    event = run.add("quoted", {"price": 987250})
    run.update(event.sequence, body={"discount": 5})
    for text, changes in (("nightly-77", 1), ("pricer", 1), ("987250", 0), ("price", None)):
        visit(tab, f"log?q={text}")
        tab.see('{"price":987250}')
        assert changes in {None, tab.text().count('{"discount":5}')}
    visit(tab, "log?q=discount")
    tab.click("discount", "[role=row]")
    visit(tab, f"log?q={tab.read('aside button.mono')[-1]}")
    tab.see('{"discount":5}')


# ---- what entries mean


def test_a_hold_has_one_row_with_its_reason_and_its_release_is_no_erasure(tab, memory, api):
    memory.add("Likes tea.", user="held")
    wrote(api, "PUT", "/people/held/hold", reason="case 2026-17")
    visit(tab, "person/held")
    tab.see("case 2026-17")
    visit(tab, "log/access")
    tab.see("Legal hold: case 2026-17")
    assert tab.text().count("hold placed") == 1

    assert api.delete("/people/held/hold").is_success
    for _ in ("live", "loaded"):
        tab.click("hold released", "[role=row]")
        assert tab.text().count("hold released") == 1
        assert "receipt" not in tab.read("aside")[0]
        visit(tab, "log/access")
    visit(tab, "log/deleted")
    assert "hold" not in tab.read("[role=grid]")[0]


def test_the_receipts_of_an_event_and_of_a_conversation_verify(tab, memory, download, capsys):
    run = memory.session("run", user="receipts")
    first, _ = run.add_many([{"type": "secret"}, {"type": "public"}])
    talk = memory.conversation("chat", user="receipts")
    for text in ("One", "Two"):
        talk.add("user", text)
    visit(tab, "log/deleted")
    run.delete_event(first.sequence)
    talk.delete()
    tab.see("1 conversation erased")  # This row pushes the event's row down, which would make a click miss it.
    for row, proven in (("1 event erased", "of event/0 in"), ("1 conversation erased", "2 facts of acme/group/")):
        tab.click(row, "[role=row]")
        assert verify(download(tab, "Download the receipt")) == 0
        assert proven in capsys.readouterr().out


@pytest.mark.parametrize(("user", "records"), [("named", 152), ("guest", 4)])
def test_the_log_erasures_and_the_receipt_count_a_users_events(tab, memory, api, download, capsys, user, records):
    if user == "named":
        for _ in range(2):
            memory.session("run", user=user).add_many([{"type": "step"}] * 75)
    else:
        _, path = open_dr_session(api, user)
        memory.add("Likes tea.", user=user)
        for text in ("One", "Two"):
            add_dr_event(api, path, user, text)
    identifier = api.delete(f"/people/{user}").json()["id"]

    visit(tab, f"erasures?q={identifier}")
    (row,) = tab.read(".checks li:has(.mono)")
    assert f"{records} records" in row
    visit(tab, f"log?q={identifier}")
    tab.click(f"A user erased, with {records} records", "[role=row]")
    until(lambda: verify(download(tab, "Download the receipt")) == 0)
    assert f"with {records} records of this user" in capsys.readouterr().out


def test_a_deleted_event_is_called_an_event_and_not_yet_erased(tab, api):
    session, path = open_dr_session(api, "soft")
    add_dr_event(api, path, "soft", "Take it back")
    visit(tab, f"log?q={session}")
    assert api.delete(f"{path}0/").is_success
    for _ in ("live", "loaded"):
        tab.see("An event was deleted")
        tab.see("Deleted content, not yet erased")
        assert "Take it back" not in tab.text()
        visit(tab, f"log?q={session}")
    visit(tab, "erasures")
    tab.see("1 deleted event")


def test_retention_is_shown_by_event_type(tab, house):
    rules = {"eventDays": {"tool.result <b>": 7, "payment": None}}
    with house.agent("officer", "admin") as officer:
        wrote(officer, "PATCH", "/v1/admin/retentionConfig", **rules)
    visit(tab, "erasures")
    assert tab.read(".facts li")[:2] == ["payment until somebody erases them", "tool.result <b> 7 days"]


def test_a_revoked_token_is_named(tab, house):
    house.token(name="old-desk")
    house.revoke("old-desk")
    visit(tab, "log/access")
    assert "old-desk" in next(line for line in tab.read(".line") if "token revoked" in line)


def test_a_conversations_export_marks_withdrawn_messages(tab, memory, download):
    talk = memory.conversation("chat", user="export")
    talk.add("user", "Wrong.")
    memory.undo(conversation="chat", user="export").apply()
    talk.add("user", "Right.")
    visit(tab, "talk/export/assistant/chat")
    assert [one.get("withdrawn") for one in json.loads(download(tab, "Export").read_bytes())] == [True, None]


# ---- erased content leaves open screens


def test_an_erased_users_session_leaves_the_screen(tab, memory):
    event = memory.session("order-7", user="vanishing").add("paid", {"card": "Quince"})
    visit(tab, f"session/vanishing/{event.session_id}")
    tab.see("Quince")
    memory.forget(user="vanishing")
    tab.see("This session has been deleted or erased.")
    for text in ("Quince", "order-7", "vanishing"):
        wait_until_gone(tab, text)


@pytest.mark.parametrize("place", ["person/{}/assistant/memories", "talk/{}/assistant/chat", "people"])
def test_an_erased_secret_leaves_the_screen_and_typing_goes_on(tab, memory, place):
    user = "Quince" if place == "people" else place.split("/")[0]
    talk = memory.conversation("chat", user=user)
    talk.add("user", "Hello")
    talk.add("user", "The password is Quince.")
    memory.add("The password is Quince.", user=user)
    visit(tab, place.format(user))
    tab.see("Quince")
    if place != "people":
        tab.click("Try a question")
        tab.write("half a sent")
        memory.plan_erasure(user=user, containing="Quince").apply()
    else:
        memory.forget(user=user)
    wait_until_gone(tab, "Quince")
    assert place == "people" or tab.eval("document.activeElement.value") == "half a sent"


def test_an_erased_secret_also_leaves_a_screen_without_a_feed(tab, memory, token):
    secret = memory.add("The password is Quince.", user="desk")
    memory.add("Likes tea.", user="desk")
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    tab.write(token)
    tab.key("Enter")
    tab.see("Sign out")
    tab.eval("{ const real = setTimeout; window.setTimeout = (work, pause) => real(work, pause / 20); }")
    visit(tab, f"person/desk?id={secret.id}")
    tab.see("History")
    memory.delete(secret.id)
    wait_until_gone(tab, "Quince")
    tab.see("Likes tea.")


def test_a_forgotten_secret_leaves_the_recorded_searches(tab, memory):
    memory.add("Likes tea.", user="seeker")
    memory.search("Is it Quince?", user="seeker")
    until(lambda: visit(tab, "person/seeker/assistant/reads") or "Quince" in tab.text())
    tab.click("Forget one thing…")
    tab.write("Quince")
    tab.click("Preview")
    tab.click("Erase the searches")
    tab.click("Done")
    wait_until_gone(tab, "Quince")
    tab.see("Reads are summed")
    assert "Quince" not in json.dumps(memory.export(user="seeker"), default=str)


# ---- sessions


def test_a_long_session_shows_its_events_at_an_earlier_time(tab, memory):
    run = memory.session("long", user="long")
    *_, last = run.add_many([{"type": "early"}] * 99)
    until(lambda: datetime.now(UTC) > last.created + timedelta(milliseconds=2))
    for _ in range(3):
        run.add_many([{"type": "late"}] * 70)
    visit(tab, f"session/long/{last.session_id}?at={last.created + timedelta(milliseconds=1):%Y-%m-%dT%H:%M:%S.%fZ}")
    assert tab.read(".title .sub") == ["99 events · showing 0 to 198"]
    visit(tab, "session/long/019a9c3e-5f10-7a41-8b2c-0d4e6f708192")
    tab.see("There is no session with this id.")


def test_the_slider_keeps_a_short_runs_marks_apart_however_old_it_is(tab, memory):
    run = memory.session("short", user="slider")
    for _ in range(3):
        event = run.add("step")
        pass_time(tab, 0.1)
    tab.eval("{ const real = Date.now; Date.now = () => real() + 35 * 60_000; }")
    visit(tab, f"session/slider/{event.session_id}")
    places = tab.eval("[...document.querySelectorAll('.tick')].map((tick) => tick.offsetLeft)")
    assert max(places) - min(places) > 20
    assert tab.eval("document.querySelector('input[type=datetime-local]').step") == "1"


# ---- System, and signing out


def test_an_active_reader_of_the_log_is_not_idle(tab, house):
    visit(tab, "log")
    try:
        house.set(datetime.now(UTC) + timedelta(minutes=50))
        tab.eval("{ const real = Date.now; Date.now = () => real() + 50 * 60_000; }")
        answered = len(tab.until_answered(f"{house.server.url}/console/api/session", 1))
        tab.key("j")
        tab.until_answered(f"{house.server.url}/console/api/session", answered + 1)
        house.set(datetime.now(UTC) + timedelta(minutes=70))
        visit(tab, "erasures")
        assert tab.read("h1") == ["Erasures"]
    finally:
        house.set(None)


def test_system_reports_an_embeddings_endpoint_that_fails_for_searches(browser, tmp_path):
    working = threading.Event()
    working.set()

    def embed(request):
        vectors = [{"embedding": [1.0, len(text)]} for text in json.loads(request.said())["input"]]
        request.reply(json.dumps({"data": vectors}).encode(), status=200 if working.is_set() else 500)

    with (
        served(embed) as endpoint,
        House(tmp_path, model="api:mini", embed_url=endpoint, search_wait="1") as house,
        Memory(house.server.url, token=house.token()) as memory,
    ):
        memory.add("Likes tea.", user="ann")
        memory.wait_indexed(user="ann")
        tab = browser.tab(house.link())
        tab.click("System", "nav a")
        tab.see("All is well")
        working.clear()
        memory.search("drinks", user="ann")
        tab.see("Searches are failing", 30)
        tab.see("status 500")
        tab.see("still answer by keyword")
        working.set()
        tab.see("All is well", 60)
        tab.ask("Page.close")


def test_a_stopped_server_is_reported_and_signing_out_outlasts_its_restart(tab, browser, house):
    signed_out = browser.tab(house.link())
    signed_out.see("Sign out")
    cookies = signed_out.ask("Network.getCookies", urls=[f"{house.server.url}/console/api/session"])["cookies"]
    signed_out.click("Sign out")
    signed_out.see("Sign in to mnemolog")
    signed_out.ask("Page.close")
    tab.go("about:blank")
    tab.go(house.link())
    tab.ask("Page.bringToFront")
    tab.see("Sign out")

    visit(tab, "system")
    tab.see("All is well")
    tab.see("Checked at")
    house.killed()
    try:
        tab.see("The server does not answer")
        for place in ("Log", "Erasures", "Users"):
            tab.click(place, "nav a")
            tab.see("Try again")
        assert len(tab.read(".away")) == 1
        tab.click("Sign out")
        tab.see("You are still signed in")
    finally:
        house.again()
    tab.click("Try again", "dialog button")
    tab.see("Sign in to mnemolog")

    tab.go("about:blank")
    tab.ask("Network.setCookies", cookies=cookies)
    tab.go(f"{house.server.url}/console")
    tab.see("Sign in to mnemolog")
