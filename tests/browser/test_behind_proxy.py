"""The console in a real Chromium, under the path prefix of an nginx."""

from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest

from tests.support.browser.house import House, wrote
from tests.support.certificates import Authority
from tests.support.issuers import AUDIENCE, CLIENT, SECRET, issuing
from tests.support.nginx import proxy_as_in_manual, proxy_with_defaults

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def server(browser, tmp_path_factory):
    del browser
    with issuing("localhost") as issuer:
        issuer.granted = {"roles": ["mnemolog.auditor", "mnemolog.program"]}
        oidc = {
            "oidc_issuer": issuer.url,
            "oidc_audience": AUDIENCE,
            "oidc_client": CLIENT,
            "oidc_client_secret": SECRET,
        }
        with House(tmp_path_factory.mktemp("proxied"), **oidc) as house:
            with house.agent("support-bot") as agent:
                for user in ("ann", "/ann", "ann/hold", "ann/erasure", "."):
                    wrote(agent, "POST", "/memories", user=user, text=f"The name is “{user}”.")
            house.issuer = issuer
            yield house


@contextmanager
def open_console(browser, server, configuration, tmp_path):
    """Yield a tab that shows the sign-in form, and the console's URL."""
    url = server.server.url
    with (
        proxy_as_in_manual(url, Authority(tmp_path)) if configuration == "manual" else proxy_with_defaults(url) as proxy
    ):
        tab = browser.tab()
        tab.ask("Network.clearBrowserCookies")
        tab.ask("Security.setIgnoreCertificateErrors", ignore=True)  # The test's authority is unknown to the browser.
        tab.go(f"{proxy.url}/console")
        yield tab, f"{proxy.url}/console"
        assert tab.troubles() == []


def enter_token(tab, token):
    tab.click("Sign in with a token")
    tab.press_on("document.getElementById('token')")
    tab.write(token)
    tab.key("Enter")
    tab.see("Sign out")


def list_cookies(tab, console):
    cookies = tab.ask("Network.getCookies", urls=[f"{console}/api/session"])["cookies"]
    return [(cookie["path"], cookie["secure"]) for cookie in cookies if cookie["name"].startswith("mnemolog")]


@pytest.mark.parametrize("configuration", ["defaults", "manual"])
@pytest.mark.parametrize("way", ["token", "issuer"])
def test_signing_in_and_out(browser, server, configuration, way, tmp_path):
    with open_console(browser, server, configuration, tmp_path) as (tab, console):
        if way == "token":
            enter_token(tab, server.token("program", "auditor"))
        else:
            tab.click("Sign in at localhost")
            tab.click("Ann", "a")
            tab.see("Sign out")

        tab.go("about:blank")
        tab.go(f"{console}#/person/ann")
        tab.see("The name is “ann”.")
        assert list_cookies(tab, console) == [("/memory/console/api", configuration == "manual")]

        tab.click("Sign out")
        tab.see("Sign in to mnemolog")
        assert list_cookies(tab, console) == []


def test_single_sign_on_returns_to_the_page_and_renews_the_session_under_the_prefix(browser, server, tmp_path):
    with open_console(browser, server, "manual", tmp_path) as (tab, console):
        tab.see("Sign in at localhost")
        tab.go("about:blank")
        tab.go(f"{console}#/person/ann")
        tab.click("Sign in at localhost")
        tab.click("Ann", "a")
        tab.see("The name is “ann”.")
        assert tab.eval("location.href") == f"{console}#/person/ann"

        server.issuer.known = True
        server.set(datetime.now(UTC) + timedelta(hours=1, minutes=1))
        try:
            tab.go(f"{console}#/log")
            tab.see("Pause")
            assert tab.eval("location.href") == f"{console}#/log"
        finally:
            server.set(None)
            server.issuer.known = False


@pytest.mark.parametrize(
    ("configuration", "user", "shown"),
    [
        ("defaults", "/ann", "A proxy has probably rewritten the path"),
        ("defaults", "ann/erasure", "The name is “ann/erasure”."),
        ("manual", "/ann", "The name is “/ann”."),
        ("manual", ".", "A browser cannot send the name"),
    ],
)
def test_a_page_shows_the_user_that_it_names_or_an_error(browser, server, configuration, user, shown, tmp_path):
    with open_console(browser, server, configuration, tmp_path) as (tab, console):
        enter_token(tab, server.token("program", "auditor"))
        tab.go(f"{console}#/person/{quote(user, safe='')}")
        tab.see(shown)
        assert "The name is “ann”." not in tab.text()
