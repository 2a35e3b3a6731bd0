"""Fixtures for unit tests: a data folder, in-process commands, and isolation from a developer's settings."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from mnemolog.cli.main import main
from tests.support.command_line import Run, Said


@pytest.fixture(autouse=True, scope="session")
def _no_settings() -> Iterator[None]:
    """Hide a developer's settings."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("MNEMOLOG_") and "_TEST_" not in name]:
            patch.delenv(name)
        patch.setenv("SHELL", os.environ.get("SHELL", "sh"))  # Windows defaults to PowerShell syntax.
        yield


@pytest.fixture(autouse=True)
def _usual_umask() -> Iterator[None]:
    """Restore the umask, which `main` changes."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return the path of a data folder that does not exist yet."""
    return tmp_path / "data"


@pytest.fixture
def run(data: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs a command on the folder, and asserts that it prints no traceback."""

    def ran(*arguments: str, where: Path = data) -> Said:
        try:
            code = main([*arguments, "--data", str(where)])
        except SystemExit as exit_:  # raised by argparse
            code = int(exit_.code or 0)
        said = Said(code, *capsys.readouterr())
        assert "Traceback" not in said.out + said.err
        return said

    return ran
