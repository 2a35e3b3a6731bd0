"""The documentation site is gathered from the repository, has no broken links, and builds in strict mode."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from mnemolog.domain.values.errors import MnemologError
from tools.site import gather

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[3]
VARIABLES = os.environ | {"NO_MKDOCS_2_WARNING": "1"}


@pytest.fixture(scope="module")
def pages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the gathered pages."""
    folder = tmp_path_factory.mktemp("site") / "pages"
    gather(ROOT, folder)
    return folder


def test_the_docs_site_builds_in_strict_mode(pages: Path) -> None:
    """In strict mode, mkdocs rejects broken links and anchors, and pages missing from the navigation."""
    config = (ROOT / "mkdocs.yml").read_text("utf-8")
    named = config.replace("build/pages", str(pages)).replace("build/site", str(pages.parent / "site"))
    (pages.parent / "mkdocs.yml").write_text(named, "utf-8")
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--config-file"]
    done = subprocess.run(
        [*command, str(pages.parent / "mkdocs.yml")], env=VARIABLES, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    (pages / "orphan.md").write_text("[nowhere](nowhere.md)\n")
    refused = subprocess.run(
        [*command, str(pages.parent / "mkdocs.yml")], env=VARIABLES, capture_output=True, check=False
    )
    (pages / "orphan.md").unlink()
    assert refused.returncode == 1


def test_metrics_routes_and_schemas_have_generated_pages(pages: Path) -> None:
    assert "| `mnemolog_commands_total` | counter | `kind`, `result` |" in (pages / "metrics.md").read_text("utf-8")
    assert "| `POST /v1/memories` |" in (pages / "reference/routes.md").read_text("utf-8")
    assert "(schemas/facts/memory.memory-added.v1.json)" in (pages / "schemas.md").read_text("utf-8")


def test_every_design_decision_is_listed_in_the_index(pages: Path) -> None:
    index = (pages / "design/adr/README.md").read_text("utf-8")
    assert "- [0040. Each partition has a hot standby](0040-each-partition-has-a-standby.md)" in index
    assert [path.name for path in (ROOT / "docs/design/adr").glob("0*.md") if f"({path.name})" not in index] == []


def test_a_broken_link_is_refused(tmp_path: Path) -> None:
    (tmp_path / "docs").mkdir()
    for name in (
        "CHANGELOG",
        "bench/rules",
        "CONTRIBUTING",
        "SECURITY",
        "deploy/README",
        "examples/README",
        "bench/README",
        "docs/README",
    ):
        (tmp_path / f"{name}.md").parent.mkdir(exist_ok=True)
        (tmp_path / f"{name}.md").write_text("#\n")
    (tmp_path / "docs" / "guarantees.md").write_text("#\n")
    (tmp_path / "code.py").write_text("pass\n")
    (tmp_path / "README.md").write_text("[code](code.py) [how](deploy/README.md#x) [away](https://example.com)\n")
    gather(tmp_path, tmp_path / "out")
    shown = (tmp_path / "out" / "index.md").read_text()
    assert shown == "[code](source/code.py.txt) [how](deploying.md#x) [away](https://example.com)\n"
    assert (tmp_path / "out" / "source" / "code.py.txt").read_text() == "pass\n"
    (tmp_path / "README.md").write_text("[code](other.py)\n")
    with pytest.raises(MnemologError, match=r"README.md links to other.py"):
        gather(tmp_path, tmp_path / "out")
