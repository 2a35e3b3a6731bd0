"""Long sessions and large undos, on the session's page and in the log."""

import json
from bisect import bisect_right
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest

from mnemolog import Memory, TurnEvent
from tests.support.browser.house import House, wrote
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.waiting import until

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
SHOWN = "[...document.querySelectorAll('.turn:not(.later) .no')].at(-1)?.innerText"
"""The sequence id of the last event that had been stored at the selected time."""
SELECTED = "Date.parse(new URLSearchParams(location.hash.split('?')[1]).get('at')) || null"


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
    def step(press):
        """Take a step, and return the time that it leads to (ms), or None for the present."""
        earlier = tab.eval(SELECTED)
        press()
        return until(lambda: tab.eval(SELECTED), accept=lambda time: time != earlier)

    # A batch's events are microseconds apart, so it may have a second stop in the next millisecond.
    stored = [(event.stored - datetime.fromtimestamp(0, UTC)) // timedelta(milliseconds=1) for event in long_run]
    stops = sorted({time - 1 for time in stored})
    visit(tab, f"session/lena/{long_run[0].session_id}")
    for stop in reversed(stops[1:]):
        assert step(lambda: tab.click("‹")) == stop  # noqa: RUF001 -- the button's label
        tab.until(f"{SHOWN} === '{bisect_right(stored, stop) - 1}'")
    assert tab.eval("document.activeElement.ariaLabel") == "Previous change"
    tab.key(*"[[[[")
    tab.until(f"!{SHOWN} && document.querySelector('.no').innerText === '0'")

    visited = list(iter(lambda: step(lambda: tab.key("]")), None))
    assert visited == sorted(visited)
    assert set(visited) >= set(stops[1:])
    tab.until(f"{SHOWN} === '359'")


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


def test_an_events_metadata_is_shown_as_text(tab, memory):
    event = memory.session("traced", user="mia").add("paid", metadata={"trace": MARKUP})
    visit(tab, f"session/mia/{event.session_id}")
    assert [json.loads(text) for text in tab.read(".data")] == [{"trace": MARKUP}]
    visit(tab, "log?q=traced")
    tab.click("paid", "[role=row]")
    assert [json.loads(text) for text in tab.read("aside .data")] == [{"trace": MARKUP}]


def test_stored_system_messages_are_shown_in_their_places_as_text(tab, memory):
    rules = {"role": "system", "content": f"Be **brief**. {MARKUP}"}
    closing = {"role": "developer", "content": "Wrap up."}
    for question, last in (("Hello?", []), ("Still there?", [closing])):
        messages = [rules, {"role": "user", "content": question}, {"role": "assistant", "content": "Yes."}, *last]
        with memory.publisher() as publisher:
            receipt = publisher.publish(TurnEvent(user="sam", conversation="chat", messages=messages))
            publisher.outcomes([receipt])
        memory.wait_visible(receipt)
    visit(tab, "talk/sam/assistant/chat")
    texts = [rules["content"], "Hello?", "Yes.", rules["content"], "Still there?", "Yes.", "Wrap up."]
    assert tab.read(".data, .bubble") == texts
    assert tab.read(".system .from") == ["System message", "System message", "Developer message"]

    visit(tab, "log?q=sam")
    tab.click("Hello?", "[role=row]")
    assert tab.read("aside .data") == [rules["content"]]

    talk = memory.conversation("chat", user="sam")
    talk.delete_message(talk.messages()[0].id)
    visit(tab, "talk/sam/assistant/chat")
    tab.see("Its text was erased with an earlier message.")
    assert "brief" not in tab.text()


# ---- the log


def test_a_large_undo_is_one_row_that_names_the_type_and_can_be_reversed(tab, memory):
    run = memory.session("scores", user="olga")
    first, *_ = add_batches(run, 2, 125, MARKUP)
    memory.undo(type=MARKUP, since=first.stored, user="olga").apply()
    for place in ("log", "log?q=withdrawn", "log/retired"):
        visit(tab, place)
        tab.see("250 events withdrawn")
        (row,) = [line for line in tab.read(".line") if "olga" in line and "event added" not in line]
        assert row.split("\n")[1:4] == ["undo", "olga", f"{MARKUP} 250 events withdrawn"]

    tab.click("250 events withdrawn", "[role=row]")
    tab.click("Reverse this undo…", "aside button")
    tab.click("Apply 250 changes")
    tab.click("Done")
    tab.see("250 events reinstated")
    assert len(run.events()) == 250

    tab.click("250 events withdrawn", "[role=row]")
    tab.click("Show all 250 entries")
    tab.click("Event 249, by an undo", "[role=row]")
    tab.click("scores", "aside a")
    tab.until("document.querySelector('.chosen .no')?.innerText === '249'")
    visit(tab, "log/changed?q=olga")
    tab.see("0 entries")


@pytest.mark.parametrize(("count", "row"), [(1, "A message, by an undo"), (2, "2 messages withdrawn")])
def test_an_undo_of_only_messages_is_reversed_from_the_log(tab, memory, count, row):
    user = f"quiet-{count}"
    talk = memory.conversation("chat", user=user)
    for number in range(count):
        talk.add("user", f"Wrong {number}.")
    memory.undo(conversation="chat", user=user).apply()
    visit(tab, f"log?q={user}")
    tab.click(row, "[role=row]")
    tab.click("Reverse this undo…", "aside button")
    tab.click(f"Apply {count} change")
    tab.see(f"Messages reinstated: {count}")
    assert [message.withdrawn for message in talk.messages()] == [False] * count


def test_two_users_erasures_have_their_own_rows_whose_counts_are_final(tab, memory):
    for user, sessions in (("ed", 5), ("eve", 6)):
        for number in range(sessions):
            memory.session(f"run-{number}", user=user).add_many([{"type": "step"}] * 30)
    for user in ("ed", "eve"):
        memory.forget(user=user)
    rows = ["180 events, 6 sessions and 1 memory space erased", "150 events, 5 sessions and 1 memory space erased"]
    visit(tab, "log/deleted")
    for row in rows:
        tab.see(row)

    # With pages of four entries, each erasure spans several. Record every text that a folded row ever has.
    tab.eval("""{
        const real = fetch;
        window.fetch = (url, options) => {
            if (url.searchParams.has("limit")) url.searchParams.set("limit", 4);
            return real(url, options);
        };
        window.texts = new Set();
        const listCells = () => document.querySelectorAll(".line > :nth-child(4)");
        const record = () => listCells().forEach((cell) => texts.add(cell.innerText));
        new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
    }""")
    visit(tab, "log/deleted")
    for row in rows:
        tab.see(row)
    assert {text for text in tab.eval("[...texts]") if " sessions and " in text and "events" in text} == set(rows)


def test_the_filter_finds_a_writer_by_the_name_that_it_shows(tab, house):
    with Memory(house.server.url, token=house.token("program")) as unnamed:
        unnamed.add("Likes rowing.", user="willa")
    visit(tab, "log?q=rowing")
    (writer,) = tab.read(".line .opt")
    assert writer.startswith("unnamed token ")
    visit(tab, f"log?q={quote(writer)}")
    tab.see("Likes rowing.")


def test_an_sdk_sessions_events_are_listed_under_its_participant(tab, house):
    with house.agent("planner") as agent:
        space = wrote(agent, "POST", "/api/v2/memory/new/", description="desk")["memorySpaceId"]
        session = wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/", participants=["erik"])["id"]
        event = {"body": {"content": "Where is it?"}, "emitter": {"type": "agent"}, "type": "message"}
        wrote(agent, "POST", f"/api/v2/memory/{space}/sessions/{session}/events/", **event)
    visit(tab, "log?q=erik")
    assert tab.read(".line > :nth-child(3)") == ["erik", "erik"]
