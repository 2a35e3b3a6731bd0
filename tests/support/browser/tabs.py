"""A browser tab that is signed in to the console of a populated folder."""

from contextlib import contextmanager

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
    # Clear the page and navigate in one step, so that the old screen cannot be redrawn in between. This also works if
    # the address doesn't change.
    clear = "document.querySelector('main').replaceChildren()"
    tab.eval(f"{clear}, history.pushState(null, '', '#/{place}'), dispatchEvent(new Event('hashchange'))")
    tab.until("document.querySelector('h1') && !document.querySelector('progress')")


def intercept(tab, method, ending, script):
    """Replace the page's next such request with an async function. It gets `send`, which sends the real request."""
    tab.eval(f"""{{
        const real = fetch;
        window.fetch = (url, options) => {{
            if ((options.method ?? "GET") !== {method!r} || !new URL(url).pathname.endsWith({ending!r}))
                return real(url, options);
            window.fetch = real;
            return ({script})(() => real(url, options));
        }};
    }}""")


@contextmanager
def delaying(tab, method, ending):
    """Hold back the page's next such request. Yield a function that waits until the page has tried to send it."""
    intercept(tab, method, ending, "async (send) => (await new Promise((go) => (window.release = go)), send())")
    yield lambda: tab.until("Boolean(window.release)")
    tab.eval("release(), delete window.release")


def pass_time(tab, seconds):
    """Wait until the page's timers of this length have fired."""
    tab.eval(f"new Promise((resolve) => setTimeout(resolve, {seconds * 1000}))")


def stop_polling(tab):
    """Keep previews from refreshing by themselves, so that only a click finds a change. Only for auditors' tabs."""
    is_poll = "new URL(url).pathname.endsWith('/version')"
    replacement = f"(url, options) => ({is_poll} ? new Promise(() => {{}}) : real(url, options))"
    tab.eval(f"{{ const real = fetch; window.fetch = {replacement}; }}")
