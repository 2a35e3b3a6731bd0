"""Editing, searching, explaining and undoing in the console, checked through the client."""

import asyncio
import os
import re
import sys
from datetime import UTC, datetime

import pytest

from mnemolog import Memory
from mnemolog.client import requests
from mnemolog.integrations.openai_agents import MnemologSession
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, stop_polling, tab, visit  # noqa: F401 -- pytest collects them here
from tests.support.models import serving
from tests.support.on_terminal import start_on_terminal
from tests.support.waiting import until

# ruff: noqa: F811 -- arguments name the imported fixtures

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with serving() as model:
        settings = {"usage": "queries", "extract_url": model.reset().url, "extract_model": "notes"}
        with House(tmp_path_factory.mktemp("learning"), **settings) as running:
            yield running


@pytest.fixture(scope="module")
def token(house):
    return house.token(name="support-bot")


@pytest.fixture
def memory(house, token):
    with Memory(house.server.url, token=token) as client:
        yield client


def sign_in(tab, token, shown="Add memory…"):
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    tab.write(token)
    tab.key("Enter")
    tab.see(shown)


def search(tab, query):
    tab.key("/")
    tab.write(query)
    tab.key("Enter")


def read_pane(tab, text):
    tab.see(text)
    return tab.eval("document.querySelector('aside').innerText")


def list_texts(memory, user, **options):
    return [entry.text for entry in memory.list(user=user, **options)]


def learn_move(memory, user):
    for city in ("Berlin", "Lisbon"):
        talk = memory.conversation(city, user=user)
        talk.add("user", f"I live in {city} {MARKUP}.")
        talk.learn()
    talk = memory.conversation("weather", user=user)
    talk.add("assistant", "It is sunny <b>today</b>.", given=memory.search("live", user=user))


def test_the_link_printed_at_first_start_gives_full_access(tab, tmp_path):
    command = [sys.executable, "-m", "mnemolog.runtime.cli", "serve", "--data", tmp_path / "data", "--port", "0"]
    environment = os.environ | {"MNEMOLOG_MODEL": "hashing"}
    with start_on_terminal(command, env=environment) as lines:
        url, token = next(re.findall(r"=(\S+)", line) for line in lines if "MNEMOLOG_TOKEN" in line)
        with Memory(url, token=token) as memory:
            memory.add("Likes tea.", user="newcomer")
        tab.go(next(line.strip() for line in lines if "#once=" in line))
        tab.click("newcomer", "[role=row]")
        tab.see("first-token")
        assert re.match(r"\d\d:\d\d", tab.until("document.querySelector('.track .day')?.innerText"))


@pytest.mark.parametrize(("role", "chip"), [("reader", "Can only read"), ("appender", "Can only read and add")])
def test_a_limited_token_is_only_offered_what_it_may_do(tab, house, memory, role, chip):
    memory.add("Likes rooibos.", user=role)
    sign_in(tab, house.token(role, user=role), chip)
    visit(tab, f"person/{role}/assistant")
    tab.click("Likes rooibos.", "[role=option]")
    tab.see("History")

    buttons = tab.eval("[...document.querySelectorAll('button')].map((button) => button.innerText)")
    offered = {"Add memory…", "Correct…", "Retire", "Erase…", "Forget one thing…", "Export"}.intersection(buttons)
    assert offered == ({"Export"} if role == "reader" else {"Export", "Add memory…"})


def test_user_can_add_edit_retire_and_restore_a_memory(tab, house, memory):
    memory.conversation("hello", user="ada").add("user", "Hello")
    sign_in(tab, house.token(user="ada"))
    tab.click("Add memory…")
    tab.write(f"Likes tea {MARKUP}")
    tab.click("Save")
    tab.see("ada\u2019s token")
    (entry,) = memory.list(user="ada", agent="assistant")
    memory.conversation("hello", user="ada").delete()
    tab.click("Correct…")
    tab.eval("document.querySelector('textarea').select()")
    tab.write("Likes coffee")
    memory.update(entry.id, text="Likes water")
    tab.click("Save")
    tab.see("just changed this memory to “Likes water”")
    assert list_texts(memory, "ada") == ["Likes water"]
    tab.click("Save")
    tab.see("support-bot")
    tab.click("Retire", "aside button")
    tab.see("Retired 1")
    assert list_texts(memory, "ada") == []
    visit(tab, "person/ada")
    tab.click("Retired")
    tab.click("Likes coffee")
    tab.click("Restore", "aside button")
    tab.see("Memories 1")
    assert list_texts(memory, "ada") == ["Likes coffee"]


def test_imported_chats_show_their_titles_and_dates_and_are_searchable(tab, memory):
    talk = memory.conversation("5f0c/1", user="carl", title=f"Bread {MARKUP}")
    text = "Some notes first. " * 200 + f"My sourdough is flat {MARKUP}"
    talk.add("user", text, name=f"Carl {MARKUP}", created=datetime(2024, 3, 5, 12, tzinfo=UTC))
    talk.add("assistant", "Wait longer.", created=datetime(2024, 3, 5, 13, tzinfo=UTC))
    memory.add("A long story. " * 500, user="carl", agent="travel-planner")
    visit(tab, "person/carl/assistant/talks")
    tab.see(f"Bread {MARKUP}")
    tab.see("Mar 2024")
    search(tab, "sourdough")
    tab.click("My sourdough is flat", "a")
    tab.click("Show all", ".chosen button")
    tab.see(text)
    tab.see(f"Carl {MARKUP}")
    tab.see("Mar 2024")
    tab.click("Why did it say that?")
    tab.see("No memories.")
    visit(tab, "person/carl/assistant")
    tab.eval("document.querySelector('select').focus()")
    tab.key("ArrowDown")
    tab.see("A long story.")
    assert tab.eval("document.querySelector('.memory').offsetHeight") < 100


def test_tool_calls_are_not_shown_as_answers(tab, house, token):
    items = [
        {"role": "user", "content": "Where is my order?"},
        {"type": "function_call", "call_id": "1", "name": "find_order", "arguments": '{"id": 88213}'},
        {"type": "function_call_output", "call_id": "1", "output": '{"status": "shipped"}'},
        {"role": "assistant", "content": "It is on its way."},
    ]
    asyncio.run(MnemologSession("order", memory=house.server.url, token=token, user="tom").add_items(items))
    visit(tab, "talk/tom/assistant/order")
    tab.see("Tool call: find_order")
    assert tab.text().count("Why did it say that?") == 1
    call = tab.eval("document.querySelector('.call').textContent")
    assert ("88213" in call, "shipped" in call) == (True, True)


def test_answer_explanation_shows_its_recorded_context_and_later_changes(tab, memory):
    memory.add("Allergic to peanuts.", user="maria")
    texts = (f"Loves satay {MARKUP}.", "Eats late.", "Hates olives.")
    changed, retired, erased = (memory.add(text, user="maria", metadata={"topic": "food"}) for text in texts)
    talk = memory.conversation("dinner", user="maria")
    talk.add("user", "Can I eat the peanut satay?")
    talk.add("assistant", "Yes!", given=memory.search("peanut satay", user="maria", where={"topic": "food"}))
    memory.update(changed.id, text="Loves curry.")
    memory.retire(retired.id)
    memory.delete(erased.id)
    visit(tab, "talk/maria/assistant/dinner")
    tab.click("Why did it say that?")
    pane = read_pane(tab, "Recorded.")
    for text in (changed.text, "Changed since by support-bot", "curry", "Retired since", "Erased since"):
        assert text in pane
    assert not re.search("Allergic|olives", pane)
    tab.click("All memories at that time")
    tab.see("Changed since: 2")
    search(tab, "satay")
    tab.see("3 results")
    assert changed.text in tab.eval("document.querySelector('.memory').innerText")


def test_reconstructed_explanation_ignores_operator_searches(tab, house, token, memory):
    memory.add("Allergic to peanuts.", user="nina")
    talk = memory.conversation("dinner", user="nina")
    for question in ("Which address?", "Can I eat peanuts?", "Cancel my plan"):
        talk.add("user", question)
        memory.search(question, user="nina")
        talk.add("assistant", "Certainly.")
    sign_in(tab, token)  # the agent's own
    visit(tab, "person/nina")
    search(tab, "88213")
    tab.see("1 result")
    visit(tab, "talk/nina/assistant/dinner")
    tab.press_on("document.querySelectorAll('.turn button:not(.erase)')[1]")
    pane = read_pane(tab, "Reconstructed.")
    shown = re.findall("address|Can I eat|Cancel|88213|Allergic|Earlier in this chat", pane)
    assert shown == ["Can I eat", "Allergic", "Earlier in this chat", "address"]
    tab.go(house.link())
    tab.see("Changed")
    usage = "fetch('/console/api/audit/usage?user=nina', { headers: { 'X-Console': '1' } })"
    tab.until(f"{usage}.then((response) => response.text()).then((text) => text.includes('88213'))")
    visit(tab, "person/nina/assistant/reads")
    tab.see("support-bot: 3 searches")
    (line,) = (line for line in tab.text().splitlines() if "88213" in line)
    assert "inspection" in line


def test_learned_memory_shows_its_sources_and_can_be_erased_with_them(tab, memory):
    learn_move(memory, "lea")
    visit(tab, "person/lea/assistant/changes")
    assert (tab.text().count("message added by"), tab.text().count("read for learning")) == (3, 0)
    visit(tab, "person/lea")
    tab.click("Lisbon")
    pane = read_pane(tab, "Learned from")
    assert re.search(r"from\s+I live in Lisbon.*Replaces\s+Noted: I live in Berlin.*it\s+It is sunny", pane, re.DOTALL)
    tab.click("Erase…", "aside button")
    tab.click("Also erase the", "label")
    tab.click("Erase it")
    tab.see("2 memories and 2 messages can no longer be read")
    assert list_texts(memory, "lea") == list_texts(memory, "lea", retired=True) == []
    assert {talk.name for talk in memory.conversations(user="lea")} == {"weather"}


def test_a_conversation_is_undone_after_a_preview_and_the_undo_can_be_reversed(tab, memory):
    learn_move(memory, "uma")
    before = list_texts(memory, "uma")
    visit(tab, "talk/uma/assistant/Lisbon")
    tab.click("Undo…")
    tab.click("Preview")
    tab.see("It is sunny <b>today</b>")
    assert list_texts(memory, "uma") == before
    tab.click("Apply 3 changes")
    tab.see("Undone")
    assert list_texts(memory, "uma") == [f"Noted: I live in Berlin {MARKUP}."]
    tab.click("Reverse this undo…")
    tab.click("Apply 3 changes")
    tab.see("Reversed")
    assert list_texts(memory, "uma") == before
    visit(tab, "person/uma/assistant/changes")
    tab.see("withdrawn by console")
    tab.click("Undo…")
    tab.see("Everybody")


def test_undoing_an_author_reverts_only_the_previewed_changes(tab, house, memory):
    stop_polling(tab)
    account = memory.add("Account 111.", user="vera")
    with Memory(house.server.url, token=house.token(name="crm-sync")) as sync:
        sync.add("Earlier.", user="vera")
        sync.update(account.id, text="Account 666.")
        sync.add("Of another person.", user="walt")
        memory.update(sync.add("Wrong.", user="vera").id, text="Put right.")
        visit(tab, f"person/vera?id={account.id}")
        tab.click("Undo this author…", ".story .changed button")
        tab.click("Preview")
        tab.see("Conflicts, which stay as they are: 1")
        tab.see("tokens revoke crm-sync")
        sync.add("After the preview.", user="vera")
    tab.click("Apply 1 change")
    tab.see("nothing was applied")
    tab.click("Leave what was written after the first preview", "label")
    tab.click("Apply 1 change")
    tab.click("Done")
    tab.see("3 versions")
    assert list_texts(memory, "vera") == ["Account 111.", "Earlier.", "Put right.", "After the preview."]
    assert list_texts(memory, "walt") == ["Of another person."]


def test_the_explanation_of_an_answer_lists_the_most_relevant_items_first(tab, memory):
    habits = ("supports Benfica", "drinks oat milk", "works night shifts", "has a cat called Tom", "drives a Skoda")
    entries = [memory.add(f"The user {habit}.", user="carla") for habit in habits]
    address = memory.add("Carla's address is Hauptstr. 5, Berlin.", user="carla")
    talk = memory.conversation("order", user="carla")
    talk.add("user", "Where will my order be sent?")
    talk.add("assistant", "It goes to Hauptstr. 5, Berlin.", given=[*entries, address])
    memory.update(entries[-1].id, text="The user rides a bicycle.")
    moved = memory.update(address.id, text="Carla's address is Rua Augusta 12, Lisbon.")
    talk.add("assistant", "Bonjour.", given=[moved])
    visit(tab, "talk/carla/assistant/order")
    tab.click("Why did it say that?")
    order = (
        "seems to repeat",
        "Shared words",
        "Lisbon",
        "Changed since the answer",
        "bicycle",
        "Also given",
        "Benfica",
    )
    assert re.search(".*".join(order), read_pane(tab, "Recorded."), re.DOTALL)
    tab.click("Hauptstr", "aside a")
    order = ("History", "Version 2", "Answers that were given it", "It goes to", "version 1", "Bonjour", "version 2")
    assert re.search(".*".join(order), read_pane(tab, "History"), re.DOTALL)


def test_an_erased_person_is_listed_once(tab, memory, house):
    for agent in ("assistant", "shop"):
        memory.add("Likes tea.", user="gone", agent=agent)
    memory.forget(user="gone")
    with Memory(house.server.url, token=house.token("auditor")) as auditor:
        list_erasures = requests.make_request("audit.erasures", lambda body: [item["kind"] for item in body["items"]])
        until(lambda: auditor.send(list_erasures).count("owner") >= 2)
        kinds = auditor.send(list_erasures)
    visit(tab, "erasures")
    assert (tab.text().count("A user"), "One agent" in tab.text()) == (kinds.count("person"), False)
    tab.click("By agent")
    tab.see("One agent")
