"""A preview lists every effect of its action, and the result lists what was left."""

import json

import pytest

from mnemolog import Memory
from tests.support.browser.house import House, wrote
from tests.support.browser.tabs import delaying, intercept, pass_time, stop_polling, tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.models import serving

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
BERLIN, HAMBURG = "Noted: I live in Berlin.", "Noted: I live in Hamburg."
COMES_BACK = "Older memories that become current again: 1"
CHANGED = "The data has changed since the preview"


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    folder = tmp_path_factory.mktemp("previews")
    with serving() as model, House(folder, usage="queries", extract_url=model.reset().url, extract_model="m") as house:
        yield house


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


def move(memory, user):
    for name, texts in {"first": ["I live in Berlin."], "second": ["I live in Hamburg.", "ok", "Code 7391"]}.items():
        talk = memory.conversation(name, user=user)
        talk.add_many([{"role": "user", "text": text} for text in texts])
        talk.learn()
    assert list_texts(memory, user) == [HAMBURG]


def list_texts(memory, user):
    return [entry.text for entry in memory.list(user=user)]


def preview_forgetting(tab, place, text):
    visit(tab, f"person/{place}")
    tab.click("Forget one thing…")
    tab.write(text)
    tab.click("Preview")
    tab.until("document.querySelector('dialog .plan p')")


def read_dialog(tab, after):
    """Wait for a text in the dialog, and return what follows it."""
    tab.see(after)
    return tab.read("dialog")[0].partition(after)[2]


def find_box(text):
    labels = "[...document.querySelectorAll('dialog label')]"
    return f"{labels}.find((one) => one.innerText.trim().startsWith({text!r})).control"


def confirm(tab):
    tab.click("Erase", "dialog .end button")


@pytest.mark.parametrize("subject", ["text", "conversation", "message"])
def test_an_erasure_names_the_memory_that_it_restores(tab, memory, subject):
    move(memory, subject)
    if subject == "text":
        preview_forgetting(tab, subject, "7391")
    else:
        visit(tab, f"talk/{subject}/assistant/second")
        if subject == "message":
            tab.press_on("document.querySelectorAll('.turn .erase')[1]")
        else:
            tab.click("Erase conversation…")
    assert BERLIN in read_dialog(tab, COMES_BACK)
    confirm(tab)
    assert BERLIN in read_dialog(tab, "Older memories that are current again: 1")
    assert list_texts(memory, subject) == [BERLIN]


def test_a_learned_memorys_box_follows_its_message(tab, memory):
    move(memory, "boxes")
    preview_forgetting(tab, "boxes", "Hamburg")
    tab.see(COMES_BACK)
    assert tab.eval(f"[{find_box(HAMBURG)}.checked, {find_box(HAMBURG)}.disabled]") == [True, True]

    # Without its message, the memory takes along the one that it replaced, which the first plan did not list.
    tab.press_on(find_box("I live in Hamburg."))
    assert BERLIN in read_dialog(tab, "Other memories that go with your choice: 1")
    assert COMES_BACK not in tab.text()
    tab.click("Erase 2 memories")
    assert "I live in Hamburg." in read_dialog(tab, "You have kept 1 message.")
    assert memory.list(user="boxes") == memory.list(user="boxes", retired=True) == []


def test_the_result_lists_the_doubtful_matches_that_were_left(tab, memory):
    talk = memory.conversation("shop", user="card")
    for text in ("It is 4111 2222.", "Use 4111-2222 today.", "Again, 4111-2222."):
        talk.add("user", text)
    preview_forgetting(tab, "card", "4111 2222 ")
    tab.click("Erase 1 message")
    left = read_dialog(tab, "Doubtful matches that were not erased: 2")
    assert [message.text in left for message in talk.messages()] == [True, True]
    assert tab.read("dialog h2") == ["Erased in part"]


@pytest.mark.parametrize("way", ["forget", "erase"])
def test_an_erased_text_leaves_the_search_and_is_not_recorded_again(tab, memory, way):
    entry = memory.add("The PIN is quince.", user=way)
    memory.add("Likes tea.", user=way)
    visit(tab, f"person/{way}/assistant/memories?q=quince")
    tab.see("The PIN is quince.")
    if way == "forget":
        preview_forgetting(tab, f"{way}/assistant/memories?q=quince", "quince")
    else:
        tab.press_on(f"document.querySelector('[data-id=\"{entry.id}\"]')")
        tab.click("Erase…", "aside button")
    confirm(tab)
    tab.click("Done")
    tab.see("Likes tea.")
    assert "quince" not in tab.eval("location.href + document.getElementById('search').value")

    tab.eval("history.back()")
    pass_time(tab, 1)
    assert "quince" not in tab.eval("location.href")
    assert "quince" not in json.dumps(memory.export(user=way), default=str)


@pytest.mark.parametrize("moment", ["before", "during"])
def test_undoing_a_conversation_shows_a_message_that_was_added_since(tab, memory, moment):
    talk = memory.conversation("chat", user=moment)
    talk.add("user", "One")
    visit(tab, f"talk/{moment}/assistant/chat")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Nothing has changed yet")
    with delaying(tab, "POST", "/undo/preview" if moment == "before" else "/undo") as wait_for_request:
        tab.click("Apply 1 change")
        wait_for_request()
        talk.add("user", "Two")
    tab.see(CHANGED)
    tab.click("Apply 2 changes")
    tab.see("2 changes applied")
    assert [message.withdrawn for message in talk.messages()] == [True, True]


def test_only_the_user_ends_an_undo_at_its_first_preview(tab, memory):
    stop_polling(tab)
    talk = memory.conversation("chat", user="busy")
    talk.add("user", "One")
    visit(tab, "talk/busy/assistant/chat")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Nothing has changed yet")
    talk.add("user", "Two")
    tab.click("Apply 1 change")
    tab.click("Leave what was written after the first preview", "label")
    talk.add("user", "Three")
    tab.click("Apply 1 change")
    tab.see("What was written after the first preview has not been undone.")
    assert [message.withdrawn for message in talk.messages()] == [True, False, False]


def test_undoing_an_author_covers_all_agents_unless_one_is_chosen(tab, memory):
    for agent in ("sales", "support"):
        memory.add("Likes tea.", user="agents", agent=agent)
    visit(tab, "person/agents/sales")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("Memories to retire: 2")


def test_a_reversal_from_one_memory_covers_every_user_of_the_undo(tab, house, memory):
    with Memory(house.server.url, token=house.token("program", "auditor", name="two-users")) as bad:
        entries = [bad.add("Likes tea.", user=user) for user in ("left", "right")]
        bad.undo(writer="token/two-users").apply()
    visit(tab, f"person/left/assistant/retired?id={entries[0].id}")
    tab.click("Reverse this undo…")
    tab.click("Apply 2 changes")
    tab.see("Memories restored: 2")
    assert list_texts(memory, "right") == ["Likes tea."]


@pytest.mark.parametrize("author", ["support-bot", "Any author"])
def test_events_are_undone_by_type_and_condition(tab, memory, author):
    user = author.split()[0]
    run = memory.session("run", user=user)
    run.add_many([{"type": kind, "body": {"score": n}} for kind, n in (("scored", -1), ("scored", 1), ("paid", -1))])
    visit(tab, f"person/{user}")
    tab.click("Undo…")
    tab.until("document.querySelectorAll('datalist option').length === 2")
    tab.press_on("document.querySelector('[list=event-types]')")
    tab.write("scored")
    tab.press_on(find_box("Only events that meet"))
    tab.write('{"body.score": {"$lt": 0}}')
    if author == "Any author":
        tab.eval("document.querySelector('dialog select').value = ''")
        tab.click("Preview")
        tab.see("a time under “Stored from”")
        tab.eval(f"{find_box('Stored from')}.value = '2020-01-01T00:00'")
    tab.click("Preview")
    selection = (
        f'Events of type scored that meet {{"body.score":{{"$lt":0}}}}, written by {author.lower()} about {user}'
    )
    tab.see(selection)
    tab.click("Apply 1 change")
    tab.see("Events withdrawn: 1")
    tab.see(selection)
    assert [event.sequence for event in run.events()] == [1, 2]


def test_the_list_ticks_only_a_finished_erasure(tab, memory):
    memory.add("Likes tea.", user="gone")
    erasure = memory.forget(user="gone")
    sign = "document.querySelector('.checks li:has(.mono) .sign')?.innerText"
    progress = {"id": erasure.id, "state": "overwriting", "places": ["files"]}
    intercept(tab, "GET", f"/audit/erasures/{erasure.id}", f"async () => Response.json({json.dumps(progress)})")
    visit(tab, "erasures")
    tab.see("data may remain in the files")
    assert tab.eval(sign) == "…"
    tab.click("Details")
    tab.until(f"{sign} === '✓'", 60)


def test_a_refusal_gives_the_reason_of_the_hold(tab, house, memory):
    memory.add("Likes tea.", user="held")
    wrote(house.agent("legal", "admin"), "PUT", "/people/held/hold", reason="case 17")
    preview_forgetting(tab, "held", "tea")
    assert "case 17" in read_dialog(tab, "A legal hold keeps this data")
    tab.click("Cancel")
    tab.click("Erase…")
    assert "case 17" in read_dialog(tab, "This user is under a legal hold")


def test_notes_contain_no_python(tab, memory):
    memory.session("quince", user="notes").add("opened")
    entry = memory.add("Likes tea.", user="notes")
    preview_forgetting(tab, "notes", "quince")
    assert "memory.session" not in read_dialog(tab, "a session has the text in its name")
    visit(tab, f"person/notes?id={entry.id}")
    tab.click("Erase…", "aside button")
    assert "`" not in read_dialog(tab, "this user has events")


def test_the_erase_button_fits_on_a_phone(tab, memory):
    for nth in range(10):
        memory.add(f"Quince {nth}", user="phone")
    memory.conversation("chat", user="phone").add_many([{"role": "user", "text": "Quince"}] * 10)
    memory.session("run", user="phone").add_many([{"type": "quince"}] * 10)
    tab.size(320, 640)
    preview_forgetting(tab, "phone", "quince")
    tab.see("Erase 10 memories, 10 messages and 10 events")
    edges = "['dialog', 'dialog .danger'].map((name) => document.querySelector(name).getBoundingClientRect())"
    assert tab.eval(f"(([dialog, button]) => dialog.left < button.left && button.right < dialog.right)({edges})")


def test_saving_a_text_with_crlf_unchanged_makes_no_version(tab, memory):
    entry = memory.add("Line one\r\nLine two", user="crlf")
    visit(tab, f"person/crlf?id={entry.id}")
    tab.click("Correct…")
    tab.click("Save")
    tab.until("!document.querySelector('dialog')")
    assert memory.get(entry.id) == entry
