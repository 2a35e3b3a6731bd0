"""Long sessions and large undos, on the session's page and in the log."""

from datetime import UTC, datetime, timedelta

import pytest

from mnemolog import Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.waiting import until

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
SHOWN = "[...document.querySelectorAll('.turn:not(.later) .no')].at(-1)?.innerText"
"""The sequence id of the last event that had been stored at the selected time."""


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("sessions")) as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token("program", "auditor", name="desk")) as client:
        yield client


def wait_past(event, seconds):
    until(lambda: datetime.now(UTC) > event.stored + timedelta(seconds=seconds))


def add_batches(session, count, size, event_type="step"):
    """Add batches of events, each at a later millisecond than the one before."""
    events = []
    for _ in range(count):
        bodies = [{"content": f"Step {len(events) + number}."} for number in range(size)]
        events += session.add_many({"type": event_type, "body": body} for body in bodies)
        wait_past(events[-1], 0.003)
    return events


@pytest.fixture(scope="module")
def long_run(memory):
    """Return 360 events, which were added in batches that are longer than one side of a window."""
    return add_batches(memory.session("long", user="lena"), 3, 120)


def is_in_view(tab, selector):
    box = f"document.querySelector('{selector}').getBoundingClientRect()"
    return tab.eval(
        f"{box}.top >= document.querySelector('.head').getBoundingClientRect().bottom && {box}.bottom <= innerHeight"
    )


# ---- the session's page


def test_a_session_shows_its_events_after_a_large_undo_and_follows_the_reversal(tab, memory):
    first, *_ = add_batches(memory.session("undone", user="uma"), 2, 110)
    undo = memory.undo(type="step", since=first.stored, user="uma").apply()
    visit(tab, f"session/uma/{first.session_id}")
    assert tab.read(".title .sub") == ["0 events, 220 withdrawn · showing 120 to 219"]
    assert tab.read(".turn .chip.then") == ["withdrawn"] * 100

    memory.undo(of=undo.id).apply()
    tab.see("220 events · showing 120 to 219")
    assert tab.read(".turn .chip.then") == []


def test_steps_in_time_cross_the_whole_session_in_both_directions(tab, long_run):
    visit(tab, f"session/lena/{long_run[0].session_id}")
    for last in (239, 119):
        tab.click("‹")  # noqa: RUF001 -- the button's label
        tab.until(f"{SHOWN} === '{last}'")
    assert tab.eval("document.activeElement.ariaLabel") == "Previous change"
    tab.key(*"[[[[")
    tab.until(f"!{SHOWN} && document.querySelector('.no').innerText === '0'")
    for keys, last in (("]", 119), ("]]", 239), ("]]", 359)):  # There is a stop before and after each long batch.
        tab.key(*keys)
        tab.until(f"{SHOWN} === '{last}'")
    tab.key("]")
    tab.until("!location.hash.includes('at=')")


def test_a_log_entry_leads_to_its_event(tab, long_run):
    visit(tab, "log?q=Step%20150.")
    tab.click("lena", "[role=row]")
    assert "Sequence id\n150" in tab.read("aside")[0]
    tab.click("long", "aside a")
    tab.see("360 events · showing 51 to 250")
    assert tab.read(".chosen .bubble") == ["Step 150."]
    assert is_in_view(tab, ".chosen")

    tab.click("Show later events")
    tab.see("showing 51 to 350")
    tab.click("Show earlier events")
    tab.see("showing 0 to 350")
    assert is_in_view(tab, '[data-id="51"]')
    assert tab.read(".no") == [str(event.sequence) for event in long_run[:351]]


def test_an_open_session_takes_in_new_events_up_to_a_limit(tab, memory):
    run = memory.session("running", user="rolf")
    visit(tab, f"session/somebody-else/{run.add('started').session_id}")
    assert tab.read(".title a") == ["rolf"]
    run.add("step")
    tab.see("2 events")
    add_batches(run, 1, 120)
    tab.see("122 events · showing 0 to 100")


def test_a_typed_second_includes_the_events_of_that_second(tab, memory):
    event = memory.session("typed", user="tom").add("paid")
    wait_past(event, 1)
    visit(tab, f"session/tom/{event.session_id}")
    stored = f"new Date('{event.stored:%Y-%m-%dT%H:%M:%SZ}')"
    field = "document.querySelector('input[type=datetime-local]')"
    tab.eval(f"{field}.valueAsNumber = {stored} - {stored}.getTimezoneOffset() * 60_000")
    tab.eval(f"{field}.dispatchEvent(new Event('change'))")
    tab.see("You are looking at")
    assert tab.eval(SHOWN) == "0"
