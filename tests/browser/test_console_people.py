"""Handling a user's requests in the console: finding them, erasing them, and showing who read their data."""

from __future__ import annotations

import itertools
import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, date, datetime
from urllib.parse import quote

import httpx
import pytest

from tests.support.browser.chromium import Chromium, Tab
from tests.support.browser.house import House, wrote
from tests.support.path_names import repeat_name

pytestmark = [pytest.mark.system, pytest.mark.slow]
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_ACCENT = "Jose\u0301"
"""José with a combining accent, as some keyboards and file systems write it."""


@pytest.fixture(scope="module")
def office(browser: Chromium, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """Return a server with more than a year of data."""
    del browser  # request the fixture so that the test is skipped early without a browser
    with House(tmp_path_factory.mktemp("office")) as house:
        house.set(datetime(datetime.now(UTC).year - 1, 7, 1, tzinfo=UTC))  # daylight saving time has ended since then
        agent = house.agent("planner")
        for name in ("ann", _ACCENT, "two\nlines"):
            wrote(agent, "POST", "/memories", user=name, agent="planner", text="Likes tea.")
        house.set(None)
        yield house


@pytest.fixture
def tab(browser: Chromium, office: House) -> Tab:
    """Return a signed-in tab in a time zone with daylight saving time."""
    tab = browser.tab(office.link())
    tab.see("Sign out")
    tab.ask("Emulation.setTimezoneOverride", timezoneId="Europe/Berlin")
    return tab


def test_filter_and_confirmation_accept_normalized_user_names(tab: Tab, office: House) -> None:
    """The stored name may use different Unicode characters or contain a line break."""
    tab.see("two lines")
    tab.press_on("document.getElementById('filter')")
    tab.write("josé")
    tab.see("1 of 3 users")
    for name, shown, keys in ((_ACCENT, _ACCENT, "José"), ("two\nlines", "two lines", "two lines")):
        tab.go(f"{office.server.url}/console#/person/{quote(name, safe='')}")
        tab.until(f"document.querySelector('h1').innerText === {json.dumps(shown)}")
        tab.click("Erase…")
        tab.click("Continue")
        tab.until("document.getElementById('confirm')")
        tab.write("Jos")
        assert tab.eval("document.querySelector('dialog .danger').disabled")
        tab.eval("document.getElementById('confirm').select()")
        tab.write(keys)
        tab.until("!document.querySelector('dialog .danger').disabled")
        tab.click("Cancel")


def test_export_is_listed_in_each_agents_read_log(tab: Tab, office: House) -> None:
    agent = office.agent("curious")
    assert agent.get("/people/ann/export").is_success
    reads = "/audit/usage?user=ann"
    tab.until(
        f"fetch('/console/api{reads}', {{ headers: {{ 'X-Console': '1' }} }}).then((a) => a.text())"
        ".then((text) => text.includes('curious'))"
    )
    tab.go(f"{office.server.url}/console#/person/ann/planner/reads")
    tab.see("curious: 1 read across all agents")


def test_sessions_can_be_opened_for_a_user_without_memories(tab: Tab, office: House) -> None:
    """A user of memory spaces may have no other data."""
    agent = office.agent("planner")
    space = wrote(agent, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
    session = wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/", participants=["erik"])["id"]
    said = {"body": {"content": "My tax number is 5"}, "emitter": {"type": "user", "id": "erik"}, "type": "message"}
    wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/{session}/events/", **said)
    tab.go(f"{office.server.url}/console#/person/erik")
    tab.click("Session of erik")
    tab.see("My tax number is 5")


def test_conversations_tab_opens_by_default_for_a_user_without_memories(tab: Tab, office: House) -> None:
    """Otherwise the page would open on an empty list of memories."""
    said = [{"role": "user", "text": "My daughter is called Mia."}]
    wrote(office.agent("planner"), "POST", "/conversations/monday/messages", user="emi", messages=said)
    tab.go(f"{office.server.url}/console#/person/emi")
    tab.see("My daughter is called Mia.")
    assert "has no memories" not in tab.text()


def test_the_slider_days_are_correct_across_a_daylight_saving_change(tab: Tab, office: House) -> None:
    """The slider's tick marks fall on midnight and are evenly spaced."""
    wrote(office.agent("planner"), "POST", "/memories", user="ann", agent="planner", text="Likes coffee now.")
    tab.go(f"{office.server.url}/console#/person/ann")
    tab.until("document.querySelector('.track .day')")
    told = tab.eval("[...document.querySelectorAll('.track .day')].map((one) => one.innerText)")
    parts = [f"{text} {datetime.now(UTC).year}".split()[:3] for text in told]
    days = [date(int(year), _MONTHS.index(month[:3]) + 1, int(day)) for day, month, year in parts]
    assert len({(late - early).days for late, early in itertools.pairwise(days)}) == 1, told


def test_erasure_reports_that_it_is_blocked_by_a_hold_on_another_user(tab: Tab, office: House) -> None:
    """The erasure continues when the hold is released."""
    agent = office.agent("planner")
    wrote(agent, "POST", "/memories", user="gus", agent="planner", text="Gus likes tea.")
    sign = {"authorization": f"Bearer {office.token('program', 'admin')}"}
    person = httpx.Client(auth=repeat_name, base_url=office.server.url, headers=sign, trust_env=False)
    space = wrote(agent, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
    session = wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/", participants=["bob"])["id"]
    said = {"body": {"content": "Gus was here"}, "emitter": {"type": "expert", "id": "gus"}, "type": "message"}
    wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/{session}/events/", **said)
    wrote(person, "PUT", "/people/bob/hold", reason="case 7")
    wrote(agent, "POST", "/memories", user="memories.gus", text="Likes jazz.")
    tab.go(f"{office.server.url}/console#/person/bob")
    tab.click("Erase…")
    tab.see("This user is under a legal hold")
    assert tab.eval("document.querySelector('dialog .main').disabled")
    tab.go(f"{office.server.url}/console#/person/gus")
    tab.see("Gus likes tea.")
    tab.click("Erase…")
    tab.see("Under a legal hold: bob")
    tab.see("similar names are not included: memories.gus")
    tab.click("Continue")
    tab.until("document.activeElement.id === 'confirm'")
    tab.write("gus")
    tab.key("Enter")
    tab.see("Not finished yet: the erasure continues when the legal holds on the remaining data are released.")
    tab.see("Not erased yet")
    assert tab.eval("document.querySelector('dialog .tally').innerText").split() == ["1", "event"]
    assert person.delete("/people/bob/hold").is_success
    tab.see("Nothing is left of this user", 90)
    person.close()


def test_a_navigation_click_survives_a_redraw(browser, tmp_path):
    """Closing a dialog redraws the screen shortly afterwards, possibly while the mouse button is down."""
    with House(tmp_path) as house:
        tab = browser.tab(house.link())
        tab.see("Erasures")
        frame = "import(new URL('frame/frame.js', document.querySelector('script[type=module]').src))"
        tab.eval(f"{frame}.then((frame) => addEventListener('mousedown', frame.showNavigation))")
        tab.click("Erasures")
        tab.until("location.hash === '#/erasures'")


def test_erasure_dialog_shows_what_remains_and_until_when(browser, tmp_path):
    with House(tmp_path) as house, closing(sqlite3.connect(house.server.data / "mnemolog.db")) as reader:
        wrote(house.agent("planner"), "POST", "/memories", user="ann", text="Likes tea.")
        tab = browser.tab(house.link())
        tab.click("ann", "[role=row]")
        tab.click("Erase…")
        tab.click("Continue")
        tab.write("ann")
        reader.execute("BEGIN")  # an open reader prevents overwriting the file
        reader.execute("SELECT count(*) FROM commands").fetchall()
        tab.key("Enter")
        tab.see("What remains")
        tab.until(r"/files: \d+, until \w+/.test(document.body.innerText)")
        assert "Nothing is left" not in tab.text()
        tab.click("Close")  # close before the erasure finishes, because the button then changes
        reader.rollback()
        tab.click("Erasures")
        tab.click("Details")
        tab.see("Overwritten in the files")
