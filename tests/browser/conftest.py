"""Fixtures for a browser and a populated server. The tests are skipped without Chromium."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.browser.chromium import Chromium, program
from tests.support.browser.house import House, ann


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chromium]:
    program()
    with Chromium(tmp_path_factory.mktemp("profile")) as running:
        yield running


@pytest.fixture(scope="module")
def house(browser: Chromium, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """Return a server populated with Ann's data."""
    del browser  # request the fixture so that the test is skipped early without a browser
    with House(tmp_path_factory.mktemp("house"), usage="queries") as running:
        ann(running)
        yield running
