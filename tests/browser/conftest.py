"""Fixtures: one browser for a file, and a server with a past; skipped plainly where there is no Chromium."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.browser.chromium import Chromium, program
from tests.support.browser.house import House, ann


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chromium]:
    """Return a browser."""
    program()
    with Chromium(tmp_path_factory.mktemp("profile")) as running:
        yield running


@pytest.fixture(scope="module")
def house(browser: Chromium, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """Return a server that has heard Ann's story."""
    del browser  # without one, no server is started
    with House(tmp_path_factory.mktemp("house"), usage="queries") as running:
        ann(running)
        yield running
