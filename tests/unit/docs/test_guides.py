"""Each page of the manual runs as written in an empty folder and produces the documented output."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from mnemolog import Memory
from tests.support import models
from tests.support.examples import fill_in, read_programs, run_program
from tests.support.files import find_files
from tests.support.terminal import BLOCK, Terminal, read_blocks

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[3]
LINE_CHARACTERS = 88
RUN_ELSEWHERE = {
    "kafka/operations.md": "system/docs/test_kafka_pages.py",
    "operate/monitoring.md": "system/docs/test_guides_in_a_shell.py",
    "operate/repair.md": "system/docs/test_guides_in_a_shell.py",
    "connect/chat-proxy.md": "system/chat/test_chat_page.py",
    "connect/coding-agents.md": "system/hooks/test_hooks.py",
    "kafka/consuming.md": "system/docs/test_kafka_pages.py",
    "connect/http.md": "system/docs/test_http_page.py",
    "connect/sdks.md": "sdk/test_page.py",
    "connect/frameworks.md": "unit/docs/test_integrations.py",
    "kafka/recovery.md": "system/docs/test_kafka_pages.py",
    "kafka/setup.md": "system/docs/test_kafka_pages.py",
    "kafka/erasure.md": "system/docs/test_kafka_pages.py",
    "kafka/scaling.md": "system/docs/test_kafka_pages.py",
    "kafka/security.md": "system/docs/test_kafka_pages.py",
    "kafka/upgrading.md": "system/docs/test_kafka_pages.py",
    "guide/learning.md": "unit/service/learning/test_learning_rules.py",
    "kafka/publishing.md": "system/docs/test_kafka_pages.py",
    "guide/published-turns.md": "system/docs/test_kafka_pages.py",
    "pipeline/publish.md": "system/docs/test_kafka_pages.py",
    "pipeline/query.md": "system/docs/test_kafka_pages.py",
    "pipeline/replay.md": "system/docs/test_kafka_pages.py",
    "pipeline/retention.md": "system/docs/test_kafka_pages.py",
    "operate/server.md": "unit/docs/test_server.py",
    "guide/testing.md": "unit/docs/test_first_guides.py",
    "tutorial.md": "unit/docs/test_tutorial.py",
    "guide/web-application.md": "unit/docs/test_first_guides.py",
}
"""The pages with a test of their own, mostly because they need a server or a language model."""
NOT_RUN = re.compile(
    r"^(pip|make|docker|sudo|kafka-consumer-groups\.sh) |kcadm\.sh"  # reference/tested.md names these
    r"|mnemolog models get"  # test_readme.py
    r"|^export |^MNEMOLOG_(OIDC|LINGER)|mnemolog (serve|console|vectors)"  # system/docs/test_guides_in_a_shell.py
    r"|^\$ curl "  # system/docs/test_http_page.py
    r"|--runtime kafka"  # system/docs/test_kafka_pages.py
    r"|\"http://127.0.0.1:8080|^memory = AsyncMemory",  # sdk/test_page.py, test_client.py
    re.MULTILINE,
)
"""The blocks that cannot run on a folder alone. `test_documents.py` checks that their commands parse."""
NEED_MEANING = {"guide/recall.md", "guide/memories.md", "guide/models.md"}
"""The pages whose output depends on a real embedding model. The others run with `hashing`."""
NEED_A_FOLDER = {"troubleshooting.md", "operate/backup.md"}
"""The pages that assume an existing data folder. The README's chat creates it."""
READERS_FILES = {
    "handbook.md": "# Office\n\nLunch is at noon.\n",
    "secret.txt": "hunter2\n",
    "export/conversations.json": (ROOT / "examples" / "conversations.json").read_text("utf-8"),
}


def list_steps(page):
    """Return a page's programs and commands that can run in this test."""
    blocks = read_blocks((ROOT / "docs" / page).read_text("utf-8"), left_out=NOT_RUN)
    return [block for block in blocks if block.language in {"python", "sh"}]


ALL_PAGES = sorted(page.relative_to(ROOT / "docs").as_posix() for page in ROOT.glob("docs/**/*.md"))
PAGES = [page for page in ALL_PAGES if page not in RUN_ELSEWHERE and list_steps(page)]


@pytest.fixture
def model():
    with models.serving() as model:
        model.says = models.chat
        yield model


@pytest.fixture
def run_page(tmp_path, monkeypatch, model):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    Path("export").mkdir()
    for name, text in READERS_FILES.items():
        Path(name).write_text(text, "utf-8")
    shutil.make_archive("export", "zip", "export")

    for name, value in {"OPENAI_BASE_URL": model.url, "OPENAI_API_KEY": "unused", "MODEL": "any"}.items():
        monkeypatch.setenv(name, value)
    terminal = Terminal(monkeypatch)

    def run(page, **given):
        """Run a page's steps in order. Its programs share their variables, which start as `given`."""
        terminal.variables.update(given)
        if page not in NEED_MEANING:
            monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
        if page in NEED_A_FOLDER:
            run_program(read_programs("../README.md")[-1])

        for block in list_steps(page):
            printed = terminal.run(replace(block, code=block.code.replace("$(date +%F)", "2026-12-26")))
            if key := re.search(r"signed by (\w{64})", printed):
                monkeypatch.setenv("KEY", key[1])
            if answer := re.match(r"answer: (\S+)", printed):
                monkeypatch.setenv("ANSWER", answer[1])
            for name, value in re.findall(r"^(MNEMOLOG_AUTHORIT\w+)=(\w+)$", printed, re.MULTILINE):
                monkeypatch.setenv(name, value)
        return terminal.variables

    yield run
    for value in terminal.variables.values():
        if isinstance(value, Memory):
            value.close()


@pytest.mark.parametrize(
    "page", sorted(set(PAGES) - {"guide/importing.md", "guide/turns.md", "privacy/requests.md", "operate/upgrading.md"})
)
def test_each_docs_page_produces_its_documented_output(run_page, page):
    run_page(page)


def test_a_memory_stored_by_a_tool_is_undone_with_its_conversation(run_page):
    memory = run_page("guide/turns.md")["ann"]
    assert memory.count() == 1
    memory.undo(conversation="shop").apply()
    assert memory.count() == 0


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not on the path")
def test_promtool_accepts_the_monitoring_configuration(tmp_path):
    shutil.copy(ROOT / "deploy/prometheus/mnemolog.rules.yml", tmp_path)
    (tmp_path / "metrics").write_text("made-up")
    configuration = fill_in(*read_programs("operate/monitoring.md", "yaml"), {"/run/secrets": str(tmp_path)})
    (tmp_path / "prometheus.yml").write_text(configuration)

    command = [shutil.which("promtool"), "check", "config", "prometheus.yml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, "1 rule files found" in done.stdout) == (0, True), done.stdout + done.stderr


def test_data_from_mem0_and_chromadb_is_imported_for_the_right_users(run_page):
    """Neither package is installed, so two stand-ins return results in their formats."""
    from_mem0 = {"results": [{"id": "1", "memory": "Likes tea", "user_id": "bob"}]}
    from_chromadb = {"ids": ["n1"], "documents": ["Likes cake"], "metadatas": [{"user": "cy"}]}
    old, collection = SimpleNamespace(get_all=lambda **_: from_mem0), SimpleNamespace(get=lambda: from_chromadb)

    run_page("guide/importing.md", old=old, collection=collection)

    with Memory("./memory") as memory:
        assert [entry.text for entry in memory.list(user="bob")] == ["Likes tea"]
        assert [(entry.key, entry.text) for entry in memory.list(user="cy")] == [("n1", "Likes cake")]


def test_after_a_privacy_request_only_the_exports_contain_the_texts(run_page, tmp_path):
    run_page("privacy/requests.md")
    assert sorted(Path(file).name for file in find_files(tmp_path, b"called Mia")) == ["ann.json", "ann.txt"]
    assert not re.search(r"\bann\b", Path("receipt.json").read_text("utf-8"))


@pytest.mark.parametrize("release", ["e4da470", "38f171e3"])
def test_a_folder_of_an_earlier_release_is_upgraded(run_page, release):
    with tarfile.open(ROOT / "tests" / "golden" / "backups" / f"{release}.tar.xz") as archive:
        archive.extractall(filter="data")
    Path("folder").rename("memory")
    run_page("operate/upgrading.md")
    for folder in ("memory", "restored"):
        with Memory(folder) as memory:
            assert [hit.text for hit in memory.search_messages("tea", user="bob")] == ["I like tea."]


@pytest.mark.parametrize(("page", "test"), RUN_ELSEWHERE.items())
def test_every_excluded_page_has_its_own_test(page, test):
    assert f'"{page}"' in (ROOT / "tests" / test).read_text("utf-8")


def test_code_lines_in_the_docs_fit_the_page_width():
    """Command output may be wider, because the site wraps it."""
    pages = [*ROOT.glob("*.md"), *ROOT.glob("*/README.md"), *ROOT.glob("docs/**/*.md")]
    too_wide = [
        f"{page.relative_to(ROOT)}: {line}"
        for page in pages
        for language, code, _ in BLOCK.findall(page.read_text("utf-8"))
        for line in code.splitlines()
        if len(line) > LINE_CHARACTERS and language != "text" and (language != "console" or line.startswith("$"))
    ]
    assert too_wide == []
