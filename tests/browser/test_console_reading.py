"""Reading conversations in the console: first lines, Markdown, and the sources of an answer."""

from datetime import UTC, datetime

import pytest

from mnemolog import Memory
from tests.support.browser.house import House
from tests.support.browser.tabs import MARKUP, tab, visit  # noqa: F401 -- `tab` is a fixture

# ruff: noqa: F811 -- arguments name the imported fixture
pytestmark = [pytest.mark.system, pytest.mark.slow]
CODE = f"def total(*args, **kwargs):\n    return '{MARKUP}'  # {'a long comment ' * 8}"
LITERAL = f"2*3*4, a * b * c, __init__, src/*/*.py, {MARKUP}, ![picture](/x) and [a link](/x)"
ANSWER = f"""## Your parcel
It goes to **Berlin**, *today*; see `track(**ids)`.

3. Pack it
   - with **`tape`**
7. Send it

```python
{CODE}
```
| Carrier | Day |
|---|--:|
| DHL | Thursday |

> Handle with care

{LITERAL}"""


@pytest.fixture(scope="module")
def house(browser, tmp_path_factory):
    del browser
    with House(tmp_path_factory.mktemp("reading")) as running:
        yield running


@pytest.fixture(scope="module")
def memory(house):
    with Memory(house.server.url, token=house.token(name="support-bot")) as client:
        yield client


def read_texts(tab, selector):
    return tab.eval(f"[...document.querySelectorAll({selector!r})].map((node) => node.textContent)")


def test_markdown_is_rendered_without_interpreting_html(tab, memory):
    memory.conversation("parcel", user="mia").add("assistant", ANSWER)
    visit(tab, "talk/mia/assistant/parcel")
    assert read_texts(tab, ".bubble pre") == [CODE]
    assert read_texts(tab, ".bubble :is(strong, em)") == ["Berlin", "today", "tape"]
    assert read_texts(tab, ".bubble code") == ["track(**ids)", "tape"]
    assert read_texts(tab, ".bubble li") == ["3. Pack it", "- with tape", "7. Send it"]
    assert read_texts(tab, ".bubble td") == ["DHL", "Thursday"]
    assert read_texts(tab, ".bubble p")[-1] == LITERAL
    assert read_texts(tab, ".bubble :is(a, img)") == []
    tab.size(320, 640)
    assert tab.eval("['main', '.rail'].every((part) => document.querySelector(part).scrollWidth <= 320)")
    tab.click("Show as written")
    assert read_texts(tab, ".bubble") == [ANSWER]


def test_an_untitled_conversation_shows_its_first_line(tab, memory):
    talk = memory.conversation("5f0c9a1e-77b2", user="uli")
    talk.add("system", "You are helpful.")
    talk.add("user", f"Where is my **parcel** {MARKUP}?\nIt is late.")
    visit(tab, "person/uli/assistant/talks")
    assert read_texts(tab, ".memory .words") == [f"Where is my parcel {MARKUP}? 5f0c9a1e-77b2"]


def test_an_answers_sources_show_their_speaker_date_and_conversation(tab, memory):
    then = datetime(2024, 3, 5, 12, tzinfo=UTC)
    earlier = memory.conversation("t-1", user="wes", title="Moving")
    given = [
        earlier.add("user", "My account is 1111.", created=then),
        earlier.add("assistant", "I have noted **1111**.", created=then),
        memory.conversation("t-2", user="wes", agent="shop").add("user", "Hello", name=MARKUP, created=then),
        memory.add("The account is 1111.", user="wes"),
    ]
    memory.conversation("t-3", user="wes").add("assistant", "It goes to 1111.", given=given)
    tab.ask("Emulation.setTimezoneOverride", timezoneId="UTC")
    visit(tab, "talk/wes/assistant/t-3")
    tab.click("Why did it say that?")
    tab.see("I have noted 1111.")
    assert {origin.replace(",", "") for origin in read_texts(tab, "aside .origin")} == {
        "wes · Tue 5 Mar 2024 12:00 · in “Moving”",
        "assistant · Tue 5 Mar 2024 12:00 · in “Moving”",
        f"{MARKUP} · Tue 5 Mar 2024 12:00 · in “t-2” of wes with shop",
        "Memory",
    }


def test_an_erasure_links_to_conversations_that_still_name_the_user_as_a_speaker(tab, memory):
    memory.add("Likes tea.", user="zoe")
    memory.conversation("standup", user="team").add("user", "I am ill today.", name="zoe")
    memory.search_messages("ill", user="team")
    note = "which are not included: team / standup."
    visit(tab, "person/zoe")
    tab.click("Erase…", "button")
    tab.see(note)
    tab.click("Continue")
    tab.write("zoe")
    tab.key("Enter")
    tab.see("own data is gone")
    tab.see(note)
    tab.click("standup", "dialog a")
    tab.see("I am ill today.")
