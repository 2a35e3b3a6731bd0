"""What a token with only the `auditor` right can see in the console."""

import pytest

from mnemolog import Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def shop(browser, tmp_path_factory):
    """Return a server with one session, which has a backdated, a corrected and three erased events."""
    with House(tmp_path_factory.mktemp("shop")) as house:
        with Memory(house.server.url, token=house.token("program", name="shop")) as memory:
            order = memory.session(f"order {MARKUP}", user="ida")
            order.add("refund.approved", {"content": "Approved."}, created="2021-05-15T03:04:05Z")
            order.add_many({"type": "note", "body": {"content": f"Note {number}."}} for number in range(1, 7))
        with Memory(house.server.url, token=house.token("program", name="support")) as memory:
            order = memory.session(f"order {MARKUP}", user="ida")
            order.update(1, body={"content": "Corrected."})
            for sequence in (2, 3, 5):
                order.delete_event(sequence)
        yield house


def sign_in(browser, house, role):
    tab = browser.tab(f"{house.server.url}/console")
    tab.see("Sign in to mnemolog")
    tab.write(house.token(role))
    tab.key("Enter")
    tab.see("Sign out")
    return tab


@pytest.fixture(scope="module")
def tab(browser, shop):
    tab = sign_in(browser, shop, "auditor")
    yield tab
    assert not [url for url in tab.asked() if url.endswith("/x")], "a text was taken for markup"
    tab.ask("Page.close")


def read_texts(tab, selector):
    return tab.eval(f"[...document.querySelectorAll('{selector}')].map((element) => element.innerText)")


def test_an_auditor_navigates_from_the_log_to_a_sessions_full_history(tab):
    tab.see("Corrected.")
    assert read_texts(tab, "h1") == ["Log"]
    assert read_texts(tab, "nav a") == ["Log", "Erasures", "System"]
    tab.click("Corrected.", "[role=row]")
    tab.until("document.querySelector('#pane a')?.innerText.startsWith('order')")
    tab.click(f"order {MARKUP}", "#pane a")

    tab.see("4 events, and 3 erased or expired")
    backdated, corrected, first_gap, untouched, second_gap, _ = read_texts(tab, ".turn, p.erased")
    assert "stored " in backdated
    assert "by support" in corrected
    assert "stored" not in corrected + untouched
    assert first_gap.startswith("Events 2 to 3 were erased on ")
    assert second_gap.startswith("Event 5 was erased on ")
    assert second_gap.endswith("by support.")


@pytest.mark.parametrize(("place", "title"), [("person/ida", "Log"), ("erasures", "Erasures"), ("system", "System")])
def test_no_console_url_shows_an_error_to_an_auditor(tab, place, title):
    tab.eval(f"document.querySelector('main').replaceChildren(), location.hash = '#/{place}'")
    tab.until("document.querySelector('h1, [role=alert]')")
    assert read_texts(tab, "h1, .away") == [title]


def test_a_program_is_told_why_it_cannot_open_a_session(browser, tmp_path):
    with House(tmp_path) as house, Memory(house.server.url, token=house.token("program")) as memory:
        event = memory.session("run", user="ida").add("paid")
        tab = sign_in(browser, house, "program")
        for place, title in (("person/ida", "1 session"), (f"session/ida/{event.session_id}", "Session")):
            tab.eval(f"document.querySelector('main').replaceChildren(), location.hash = '#/{place}'")
            tab.see("Opening a session needs the auditor right.")
            assert title in tab.text()
            assert read_texts(tab, ".away") == []
        tab.ask("Page.close")


def test_one_erasure_takes_a_few_rows_and_can_be_unfolded(browser, tmp_path):
    with House(tmp_path) as house, Memory(house.server.url, token=house.token("program")) as memory:
        for name in "abcdefgh":
            memory.session(name, user="bo").add_many([{"type": "step"}] * 30)
        memory.session("order-7", user="ida").add("order.paid")
        memory.forget(user="bo")
        tab = sign_in(browser, house, "auditor")
        tab.see("order.paid")
        # The request's own row also counts the sessions, but disappears when the eraser has finished.
        erased = "240 events, 8 sessions and 1 memory space erased"
        tab.see(erased)
        rows = len(read_texts(tab, ".line"))
        assert rows < 15

        tab.click(erased, "[role=row]")
        tab.click("Show all", "#pane button")
        tab.see("1 session erased")
        assert len(read_texts(tab, ".line")) > rows
        tab.ask("Page.close")
