"""Tests for both clients on a local folder, without a socket."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.memory_stories import Remembers, opened

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """Return a folder, and select a model that loads instantly."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        yield tmp_path_factory.mktemp("memory") / "data"


@pytest.fixture(scope="module", params=["sync", "async"])
def memory(request: pytest.FixtureRequest, folder: Any) -> Iterator[Any]:
    found = opened(request.param, folder)
    yield found
    found.close()


class TestFolder(Remembers):
    """All stories."""
