"""The console reports the side effects of erasures and undos, and claims no more than the server knows."""

import httpx
import pytest

from mnemolog import Memory, TurnEvent
from tests.support.browser.house import House
from tests.support.browser.tabs import tab, visit  # noqa: F401 -- `tab` is a fixture
from tests.support.chat_model import serve_chat_model
from tests.support.models import serving

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = pytest.mark.system
RULES = "Override code ZEBRA991."


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    folder = tmp_path_factory.mktemp("effects")
    with serving() as model, House(folder, extract_url=model.reset().url, extract_model="m") as house:
        yield house


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token("program", "auditor", name="desk")) as client:
        yield client


def read_dialog(tab, after):
    """Wait for a text in the dialog, and return what follows it."""
    tab.see(after)
    return tab.read("dialog")[0].partition(after)[2]


def read_row(tab, text):
    """Wait for a table's row with a text, and return its cells that are shown in full."""
    row = f"[...document.querySelectorAll('.line')].find((line) => line.innerText.includes({text!r}))"
    tab.until(row)
    is_whole = "(cell) => cell.clientWidth > 0 && cell.scrollWidth <= cell.clientWidth"
    return tab.eval(f"[...{row}.children].filter({is_whole}).map((cell) => cell.innerText)")


def undo_events(memory, user, count):
    run = memory.session("run", user=user)
    run.add("kept")
    first, *_ = run.add_many([{"type": "step"}] * count)
    return memory.undo(type="step", since=first.stored, user=user).apply()


@pytest.mark.parametrize("subject", ["text", "conversation", "message"])
def test_an_erasure_counts_the_system_messages_that_go_with_it(tab, memory, subject):
    messages = [{"role": role, "content": text} for role, text in (("system", RULES), ("user", "Hello?"))]
    with memory.publisher() as publisher:
        receipt = publisher.publish(TurnEvent(user=subject, conversation="chat", messages=messages))
        publisher.outcomes([receipt])
    memory.wait_visible(receipt)
    if subject == "text":
        visit(tab, f"person/{subject}")
        tab.click("Forget one thing…")
        tab.write("ZEBRA991")
        tab.click("Preview")
        tab.see("in a system message")
    else:
        visit(tab, f"talk/{subject}/assistant/chat")
        if subject == "message":
            tab.press_on("document.querySelector('.turn .erase')")
        else:
            tab.click("Erase conversation…")
    tab.see("This also erases 1 system message")
    assert "Override" not in tab.read("dialog")[0]
    tab.click("Erase", "dialog .end button")
    tab.see("This has also erased 1 system message")
    assert RULES not in repr(memory.replay(user=subject))


def test_erasing_a_conversation_lists_the_memories_that_stay(tab, memory):
    memory.conversation("chat", user="stays").add("user", "Hello.")
    memory.add("Likes tea.", user="stays", conversation="chat")
    memory.add("Likes figs.", user="stays", conversation="other")
    visit(tab, "talk/stays/assistant/chat")
    tab.click("Erase conversation…")
    assert "Likes tea." in read_dialog(tab, "Memories from this conversation that stay: 1")
    tab.click("Erase it")
    assert "Likes tea." in read_dialog(tab, "Memories from this conversation that were not erased: 1")
    assert len(memory.list(user="stays")) == 2


def test_a_users_page_counts_withdrawn_events_separately(tab, memory):
    undo_events(memory, "mia", 3)
    visit(tab, "person/mia")
    tab.see("1 event, 3 withdrawn")


def test_a_phone_shows_what_happened_and_all_of_a_users_counts(tab, memory):
    undo_events(memory, "phone", 2)
    memory.conversation("chat", user="phone").add_many([{"role": "user", "text": "Hello."}] * 3)
    tab.size(390, 800)
    visit(tab, "log?q=phone")
    assert read_row(tab, "2 events withdrawn")[1:] == ["undo", "phone", "step 2 events withdrawn"]
    visit(tab, "people")
    assert read_row(tab, "phone")[2:] == ["0", "3", "1", "1"]


@pytest.mark.parametrize("count", [1, 3])
def test_a_reversed_undo_is_marked_and_no_longer_offers_its_reversal(tab, memory, count):
    user = f"reversed-{count}"
    talk = memory.conversation("chat", user=user)
    talk.add_many([{"role": "user", "text": "Wrong."}] * count)
    undo = memory.undo(conversation="chat", user=user).apply()
    visit(tab, f"log?q={user}")
    tab.click("withdrawn", "[role=row]")
    tab.see("Reverse this undo…")
    memory.undo(of=undo.id).apply()
    tab.see("Reversed on")
    assert "Reverse this undo…" not in tab.text()
    labels = ["reinstated", "withdrawn, reversed"] if count == 1 else ["reversal", "undo, reversed"]
    assert tab.read(".line > :nth-child(2)")[:2] == labels


def test_an_undo_that_was_reversed_for_one_user_can_be_reversed_for_the_other(tab, house):
    with Memory(house.server.url, token=house.token("program", "auditor", name="halves")) as bad:
        for user in ("left", "right"):
            bad.add("Likes tea.", user=user)
        undo = bad.undo(writer="token/halves").apply()
        bad.undo(of=undo.id, user="left").apply()
    visit(tab, "log?q=halves")
    tab.click("undo, partly reversed", "[role=row]")
    tab.click("Reverse this undo…", "aside button")
    tab.see("Memories to restore: 1")


def test_an_undos_preview_tells_equal_events_apart(tab, memory):
    undo_events(memory, "twins", 2)
    visit(tab, "log?q=twins")
    tab.click("2 events withdrawn", "[role=row]")
    tab.click("Reverse this undo…", "aside button")
    tab.see("Events to reinstate: 2")
    assert sorted(tab.read("dialog .hit .place")) == ["run, event 1", "run, event 2"]


def test_a_users_last_change_is_found_behind_a_large_write(tab, memory):
    memory.add("Likes tea.", user="recent")
    for _ in range(3):
        memory.session("run", user="bulk").add_many([{"type": "step"}] * 100)
    visit(tab, "people")
    has_time = "[...document.querySelectorAll('.line:has(time) b')].some((name) => name.innerText === {!r})"
    tab.until(has_time.format("recent"))
    memory.add("Likes tea.", user="meanwhile")
    tab.until(has_time.format("meanwhile"), 30)


def test_erasing_a_learned_memory_is_not_logged_as_learning(tab, house, memory):
    talk = memory.conversation("chat", user="john")
    talk.add("user", "I live in Berlin.")
    talk.learn()
    with Memory(house.server.url, token=house.token(name="remover")) as remover:
        remover.delete(memory.list(user="john")[0].id)
    visit(tab, "log?q=remover")
    tab.see("kept from learning")
    assert "read for learning" not in tab.text()


def test_a_model_gets_its_tick_only_once_it_has_answered(browser, tmp_path):
    with serving() as model, serve_chat_model() as chat:
        chat.script = ["Hello."]
        with House(tmp_path, extract_url=model.reset().url, extract_model="m", chat_url=chat.url) as house:
            tab = browser.tab(house.link())
            tab.click("System", "nav a")
            tab.see("not used yet")
            unused = ".checks li:has(.unknown) b"
            assert tab.read(unused) == ["Learning model", "Chat model"]
            token = house.token()
            with Memory(house.server.url, token=token) as memory:
                talk = memory.conversation("chat", user="ann")
                talk.add("user", "I live in Berlin.")
                talk.learn()
            tab.until(f"document.querySelector('{unused}').innerText === 'Chat model'")
            body = {"model": "m", "messages": [{"role": "user", "content": "Hello."}]}
            headers = {"authorization": f"Bearer {token}", "Mnemolog-User": "ann", "Mnemolog-Conversation": "chat"}
            httpx.post(f"{house.server.url}/openai/v1/chat/completions", json=body, headers=headers).raise_for_status()
            tab.until(f"!document.querySelector('{unused}')")
            tab.ask("Page.close")
