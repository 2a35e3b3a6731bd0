"""A memory that was edited directly in the database is not served, and the console reports it."""

from __future__ import annotations

import sqlite3

import httpx
import pytest

from tests.support.browser.chromium import Chromium
from tests.support.browser.house import House, wrote

pytestmark = [pytest.mark.system, pytest.mark.slow]
_EDIT = "UPDATE view_rows SET fields = replace(fields, 'Berlin', 'Moscow') WHERE fields LIKE '%Berlin%'"


def test_a_memory_edited_outside_the_server_is_refused_and_reported(
    browser: Chromium, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The edit is reported in the response, `/health/ready`, `/audit/overview` and the console.

    A restart repairs it.
    """
    with House(tmp_path_factory.mktemp("edited")) as house:
        agent = house.agent("support-bot")
        for text in ("Ann lives in Berlin.", "Ann likes tea."):
            wrote(agent, "POST", "/memories", user="ann", text=text)
        with sqlite3.connect(house.server.data / "mnemolog.db") as database:
            assert database.execute(_EDIT).rowcount == 1
        refused = agent.get("/memories", params={"user": "ann"})
        assert refused.status_code == 503
        assert "edited in the database" in refused.text
        assert "Moscow" not in refused.text
        ready = httpx.get(f"{house.server.url}/health/ready", trust_env=False).json()
        assert "edited" in ready["integrity"]["differs"]
        officer = {"authorization": f"Bearer {house.token('auditor', 'program')}"}
        overview = httpx.get(f"{house.server.url}/audit/overview", headers=officer, trust_env=False).json()
        assert overview["status"] == "broken"
        tab = browser.tab(house.link())
        tab.see("Sign out")
        tab.go(f"{house.server.url}/console#/system")
        tab.see("Data was edited outside the server")
        house.killed()
        house.again()
        assert "Berlin" in house.agent("support-bot").get("/memories", params={"user": "ann"}).text
        tab.ask("Page.reload")
        tab.see("All is well")
