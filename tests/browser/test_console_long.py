"""Longer console tests: thresholds, erasure across a crash, many users, outages, writing systems and phones."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pytest

from mnemolog import Memory
from mnemolog.audit import verifier
from mnemolog.cli.main import main
from tests.support.browser.chromium import Chromium, Tab
from tests.support.browser.house import TENANT, House, wrote
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]
EACH = 10
BURST = 1_000
QUESTION = "Where does she live, and what does she like?"
FACTS = ("She likes tea", "She lives in Hamburg", "Her dog likes the park", "She has a car", "What she likes is jazz")


def tab(browser: Chromium, house: House, place: str, text: str) -> Tab:
    """Return a signed-in tab on the given screen."""
    opened = browser.tab(house.link())
    opened.see("Sign out")
    opened.go(f"{house.server.url}/console#/{place}")
    opened.see(text)
    return opened


@pytest.fixture
def small(browser: Chromium, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """Return a private server, for tests that kill it."""
    del browser
    with House(tmp_path_factory.mktemp("small")) as running:
        yield running


def test_threshold_preview_matches_the_api_search_results(browser: Chromium, house: House) -> None:
    """Nine thresholds are checked."""
    agent = house.agent("support-bot")
    for text in FACTS:
        wrote(agent, "POST", "/memories", user="cleo", agent="support-bot", text=text)
    opened = tab(browser, house, "person/cleo", "jazz")
    seen = set()
    for step in range(1, 10):
        least = step / 10
        asked = {"query": QUESTION, "threshold": least, "limit": 100}
        found = wrote(agent, "POST", "/memories/search", user="cleo", agent="support-bot", **asked)["items"]
        opened.go(f"{house.server.url}/console#/person/cleo?q={quote(QUESTION)}&min={least}")
        opened.see(f"{len(found)} of {len(FACTS)} pass a threshold of {least:.2f}")
        seen.add(len(found))
    assert len(seen) > 2, "the thresholds should tell the memories apart"


def test_an_erasure_survives_a_server_kill_and_updates_another_open_tab(
    browser: Chromium, small: House, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The server is killed between preview and receipt. The receipt verifies and contains no name."""
    agent = small.agent("support-bot")
    for number in range(30):
        wrote(agent, "POST", "/memories", user="ann", text=f"Ann knows {number}.")
    looking = tab(browser, small, "person/ann", "Ann knows 3.")
    erasing = tab(browser, small, "person/ann", "Ann knows 3.")
    erasing.click("Erase…", "button")
    erasing.see("30")
    erasing.click("Continue", "button")
    erasing.see("cannot be undone")
    assert erasing.eval("document.querySelector('dialog button.danger').disabled")
    erasing.write("ann")
    with small.slow():  # keep the erasure from finishing before the kill
        erasing.click("Erase 30 records", "button")
        small.killed()
    erasing.see("Trying again")
    small.again()
    erasing.see("Nothing is left of this user", 60)
    browser.ask("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    erasing.click("Download the receipt", "button")
    erasing.see("mnemolog-verify receipt")
    until(lambda: any(tmp_path.glob("*.json")))
    (paper,) = tmp_path.glob("*.json")
    assert verifier.main(["receipt", str(paper), "--trust", json.loads(paper.read_bytes())["key"]]) == 0
    said = capsys.readouterr().out
    assert "nothing is left in what was searched (log, commands, files, views, vectors)" in said
    assert "requested by operator/console" in said
    assert not [name for name in ('"ann"', str(small.folder)) if name in paper.read_text()]
    looking.ask("Page.bringToFront")  # background tabs close their connection
    looking.see("Nothing is stored about this user.")
    assert "Ann knows" not in looking.text()


def test_erasing_a_memory_removes_it_from_the_log_view_and_offers_a_receipt(browser: Chromium, small: House) -> None:
    agent = small.agent("support-bot")
    home = wrote(agent, "POST", "/memories", user="ann", agent="support-bot", text="Ann lives in Berlin.")["id"]
    wrote(agent, "PATCH", f"/memories/{home}", text="Ann lives in Hamburg.")
    wrote(agent, "POST", "/memories", user="ann", agent="support-bot", text="Ann likes tea.")
    opened = tab(browser, small, f"person/ann?id={home}", "Ann likes tea.")
    opened.until("document.querySelector('aside .story')")
    opened.click("Erase…", "aside button")
    opened.click("Erase it", "dialog button")
    opened.click("Download the receipt", "button")
    opened.see(f"mnemolog-verify receipt erasure-{home}.json")
    opened.click("Done", "dialog button")
    opened.see("Memories 1")
    assert "Hamburg" not in opened.text()
    opened.go(f"{small.server.url}/console#/log/deleted")
    opened.click("1 memory erased", "[role=row]")
    opened.click("Download the receipt", "button")
    opened.see(f"mnemolog-verify receipt erasure-{home}.json")
    opened.go(f"{small.server.url}/console#/log?q=Hamburg")
    opened.see("0 entries")
    assert opened.troubles() == []


@pytest.mark.timeout(900)  # takes 100 s on two idle cores
@pytest.mark.parametrize("users", [1_100, 10_000])
def test_many_users_are_listed_and_the_live_log_shows_every_fact_of_a_burst(
    browser: Chromium, small: House, users: int
) -> None:
    agent = small.agent("support-bot")

    def meet(number: int) -> None:
        said = [{"role": "user", "text": f"word {number}.{turn}"} for turn in range(EACH)]
        wrote(agent, "POST", "/conversations/c/messages", user=f"person {number:05}", messages=said)

    with ThreadPoolExecutor(16) as threads:
        list(threads.map(meet, range(users)))
        opened = browser.tab(small.link())
        opened.see(f"{users:,} users", 60)
        opened.go(f"{small.server.url}/console#/person/{quote('person 00042')}")
        opened.see("Conversations 1")
        opened.go(f"{small.server.url}/console#/log")
        opened.see("Pause")
        opened.see("word ")
        before = int(str(opened.eval("document.querySelector('[role=grid]').getAttribute('aria-rowcount')")))
        list(threads.map(meet, range(users, users + BURST // EACH)))
        rows = "Number(document.querySelector('[role=grid]').getAttribute('aria-rowcount'))"
        opened.until(f"{rows} === {before + BURST}", 30)
    assert opened.eval("document.querySelectorAll('.line').length") < 100, "only visible rows are drawn"


def test_a_click_registers_even_if_the_rows_are_redrawn_during_it(browser: Chromium, house: House) -> None:
    """A scroll event redraws the rows between mouse down and mouse up."""
    opened = tab(browser, house, "log", "Bob likes tea.")
    place = (
        "(() => { const at = [...document.querySelectorAll('.line')].find((one) => one.innerText.includes('Bob likes'))"
    )
    place += ".getBoundingClientRect(); return { x: at.x + 40, y: at.y + at.height / 2 }; })()"
    at = opened.eval(place)
    opened.ask("Input.dispatchMouseEvent", type="mousePressed", button="left", clickCount=1, **at)
    opened.eval("document.querySelector('.body').dispatchEvent(new Event('scroll'))")
    opened.eval("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))")
    opened.ask("Input.dispatchMouseEvent", type="mouseReleased", button="left", clickCount=1, **at)
    opened.see("Position")


def test_an_unavailable_server_and_an_ended_session_are_reported(browser: Chromium, small: House) -> None:
    wrote(small.agent("support-bot"), "POST", "/memories", user="ann", text="Ann likes tea.")
    opened = browser.tab(f"{small.server.url}/console")
    opened.see("Sign in to mnemolog")
    opened.write(small.token("program", "auditor"))
    opened.key("Enter")
    opened.see("ann")
    opened.click("ann", "[role=row]")
    opened.see("Ann likes tea.")
    opened.click("Erase…", "button")
    opened.click("Continue", "button")
    opened.see("cannot be undone")
    opened.write("ann")
    ending = "{ method: 'DELETE', headers: { 'X-Console': '1' } }"
    opened.eval(f"fetch('/console/api/session', {ending}).then(() => 1)")
    # The page may notice by itself before the button is pressed, and then closes the dialog.
    opened.until("(document.querySelector('dialog .danger')?.click(), document.body.innerText.includes('Sign in to'))")
    again = tab(browser, small, "person/ann", "Ann likes tea.")
    small.killed()
    again.go(f"{small.server.url}/console#/log")
    again.see("The server does not answer")
    small.again()
    again.click("Try again", "button")
    again.see("Pause")


def test_a_full_disk_and_a_slow_server_lose_no_input(browser: Chromium, small: House) -> None:
    opened = tab(browser, small, "people", "No memories yet")
    typed = "document.querySelector('textarea').value"
    opened.click("Add memory…")
    opened.write("ann")
    opened.key("Tab")
    opened.write("Ann likes jazz.")
    with small.full():
        opened.click("Save", "button")
        opened.until("document.querySelector('[role=alert]:not([hidden])')")
        assert opened.eval(typed) == "Ann likes jazz."
    small.server.wait_ready()
    opened.click("Save", "button")
    opened.see("Memories 1")
    opened.see("Ann likes jazz.")
    with small.slow():
        opened.go(f"{small.server.url}/console#/person/ann?q=music")
        opened.until("document.querySelector('main').inert")
        assert "Ann likes jazz." in opened.text()
    opened.see("1 result")


TEXTS = {
    "田中さくら": "東京の渋谷区に住んでいて、毎朝コーヒーを飲みます。猫が二匹います。" * 3,
    "فاطمة": "تعيش فاطمة في الإسكندرية وتفضل الشاي بالنعناع، ورقم هاتفها 42.",
    "long": "word " * 20_000,
    "unbroken": "x" * 5_000,
}


@pytest.mark.parametrize("scheme", ["light", "dark", "forced"])
def test_screens_fit_a_phone_width_without_horizontal_scrolling(browser: Chromium, house: House, scheme: str) -> None:
    """Nothing scrolls sideways at 320 pixels, and all text stays readable."""
    agent = house.agent("support-bot")
    made = [wrote(agent, "POST", "/memories", user=name, text=text)["id"] for name, text in TEXTS.items()]
    opened = tab(browser, house, "people", "unbroken")
    media = {"forced_colors": "active"} if scheme == "forced" else {"prefers_color_scheme": scheme}
    opened.media(**media)
    opened.size(320, 640)
    for place, text in {
        "people": "unbroken",
        "log": "Pause",
        "erasures": "Retention",
        "system": "All is well",
        **{f"person/{quote(name)}": text[:20] for name, text in TEXTS.items()},
    }.items():
        opened.go(f"{house.server.url}/console#/{place}")
        opened.see(text)
        assert opened.eval("document.documentElement.scrollWidth") <= 320, place
        assert opened.eval("document.querySelector('main').scrollWidth") <= 320, place
    opened.go(f"{house.server.url}/console#/person/long?id={made[2]}")
    opened.until("document.querySelector('aside .full')?.textContent.length === 100000")
    assert opened.troubles() == []
    for one in made:
        wrote(agent, "DELETE", f"/memories/{one}")


def test_open_log_view_drops_changes_that_were_lost_in_a_restore(
    browser: Chromium, small: House, tmp_path: Path
) -> None:
    """By the time the tab reconnects, the restored log has grown past the tab's cursor."""
    agent, data = small.agent("support-bot"), small.server.data
    wrote(agent, "POST", "/memories", user="ann", text="Ann rows.")
    assert main(["backup", str(tmp_path / "backup.tar"), "--data", str(data)]) == 0
    looking = tab(browser, small, "log", "Ann rows.")
    wrote(agent, "POST", "/memories", user="ann", text="Ann sails.")
    looking.see("Ann sails.")

    small.killed()
    key = (data / "token.key").read_bytes()
    data.rename(tmp_path / "lost")
    assert main(["restore", str(tmp_path / "backup.tar"), "--force", "--data", str(data)]) == 0
    with Memory(data, model="hashing", tenant=TENANT) as memory:
        for text in ("Ann swims.", "Ann dives.", "Ann climbs."):
            memory.add(text, user="ann")
    (data / "token.key").write_bytes(key)  # Keep the token key, so that the tab stays signed in.
    small.again()
    looking.see("Ann swims.", 60)
    assert "Ann sails." not in looking.text()
