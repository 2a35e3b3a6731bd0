"""Signing in to the console at an identity provider on another site, in a real Chromium."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.browser.chromium import Chromium
from tests.support.browser.house import House, wrote
from tests.support.issuers import AUDIENCE, CLIENT, SECRET, Issuer, issuing

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def oidc() -> Iterator[Issuer]:
    """Return an issuer that browsers treat as a different site."""
    with issuing("localhost") as running:
        running.granted = {"roles": ["mnemolog.auditor", "mnemolog.program"]}
        yield running


@pytest.fixture(scope="module")
def guarded(browser: Chromium, oidc: Issuer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """Return a server that uses this issuer for sign-in."""
    del browser
    told = {"oidc_issuer": oidc.url, "oidc_audience": AUDIENCE, "oidc_client": CLIENT, "oidc_client_secret": SECRET}
    with House(tmp_path_factory.mktemp("guarded"), **told) as running:
        wrote(running.agent("support-bot"), "POST", "/memories", user="ann", text="Ann lives in Hamburg.")
        yield running


def test_signing_in_at_the_provider_returns_to_the_same_page(browser: Chromium, guarded: House, oidc: Issuer) -> None:
    """The authorization code is removed from the URL, no names leak, and the session renews without a prompt."""
    tab = browser.tab(f"{guarded.server.url}/console#/person/ann")
    tab.click("Sign in at localhost")
    tab.click("Ann", "a")
    tab.see("Ann lives in Hamburg.")
    assert tab.eval("location.search + location.hash") == "#/person/ann"
    assert "person" not in json.dumps([url for url in tab.asked() if url.startswith(oidc.url)])
    seen = str([one["url"] for one in tab.ask("Page.getNavigationHistory")["entries"]])
    assert "code=" not in seen
    oidc.known = True
    guarded.set(datetime.now(UTC) + timedelta(hours=1, minutes=1))
    tab.go(f"{guarded.server.url}/console#/log")
    tab.see("Pause")
    assert tab.eval("location.search + location.hash") == "#/log"
    tab.click("Sign out")
    tab.see("You are signed out here, but not at localhost")
    tab.click("Sign out there, too", "a")
    tab.see("You are signed out everywhere")
    assert tab.troubles() == []
    assert not oidc.known
    guarded.set(None)


def test_a_providers_error_is_shown_as_plain_text(browser: Chromium, guarded: House) -> None:
    """Error text from a forged link is not shown."""
    tab = browser.tab(f"{guarded.server.url}/console")
    tab.click("Sign in at localhost")
    tab.click("Nobody", "a")
    tab.see("Signing in was not completed: Ann said <b>no</b>")
    assert tab.eval("location.search") == ""
    tab.go(f"{guarded.server.url}/console?error=x&state=x&error_description=Call+Mallory")
    tab.see("it was not begun in this tab")
    assert "Mallory" not in tab.text()
    tab.go(f"{guarded.server.url}/console?code=mallorys&state=mallorys")
    tab.see("Signing in was not completed: this sign-in was not started in this browser")
    assert tab.troubles() == []


def test_a_user_without_a_role_or_memories_sees_an_explanation(
    browser: Chromium, guarded: House, oidc: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The page shows the provider's user id, which may differ from the one agents use."""
    for claims in ("granted", "proven"):
        monkeypatch.setattr(oidc, claims, {"sub": "7f3c-zoe"})
    tab = browser.tab(f"{guarded.server.url}/console")
    tab.click("Sign in at localhost")
    tab.click("Ann", "a")
    tab.see("Nothing is stored about 7f3c-zoe")
    assert "7f3c-zoe" in tab.eval("document.getElementById('foot').innerText")
    tab.click("Log", "a")
    tab.see("with the role mnemolog.auditor")
    tab.click("Sign out")
    tab.see("Sign in to mnemolog")
    assert tab.troubles() == []
