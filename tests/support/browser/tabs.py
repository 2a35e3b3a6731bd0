"""A browser tab that is signed in to the console of a populated folder."""

import pytest

MARKUP = "<img src=x>"


@pytest.fixture
def tab(browser, house):
    tab = browser.tab(house.link())
    tab.see("Sign out")
    yield tab
    assert tab.troubles() == []
    assert not [url for url in tab.asked() if url.endswith("/x")], "a text was taken for markup"
    tab.ask("Page.close")


def visit(tab, place):
    """Open a screen, and wait until it has finished loading."""
    tab.eval(f"document.querySelector('main').replaceChildren(), location.hash = '#/{place}'")
    tab.until("document.querySelector('h1') && !document.querySelector('progress')")
