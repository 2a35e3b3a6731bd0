"""Each page of the manual runs as typed, on the folder that the README's programs make, and prints what it shows."""

import io
import json
import os
import re
import shlex
import shutil
import sys
import tarfile
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.audit import verifier
from mnemolog.cli.main import main
from tests.support.examples import join_lines, matches, read_programs, run_program
from tests.support.files import find_files

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[3]
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
LINE_CHARACTERS = 88
RUN_ELSEWHERE = {
    "audit.md": "unit/docs/test_audit.py",
    "chat.md": "system/chat/test_chat_page.py",
    "client.md": "unit/docs/test_client.py",
    "coding-agents.md": "system/hooks/test_hooks.py",
    "consuming.md": "system/docs/test_kafka_pages.py",
    "hooks-setup.md": "system/hooks/test_hooks_setup.py",
    "http.md": "system/docs/test_http_page.py",
    "integrations.md": "unit/docs/test_integrations.py",
    "kafka-backup.md": "system/docs/test_kafka_pages.py",
    "kafka.md": "system/docs/test_kafka_pages.py",
    "learning.md": "unit/service/learning/test_learning_rules.py",
    "publishing.md": "system/docs/test_kafka_pages.py",
    "server.md": "unit/docs/test_server.py",
    "testing.md": "unit/docs/test_first_guides.py",
    "tutorial.md": "unit/docs/test_tutorial.py",
    "web-application.md": "unit/docs/test_first_guides.py",
}
"""The pages with a test of their own, mostly because they need a server or a language model."""
NOT_RUN = re.compile(
    r"^(pip|make|docker|sudo|kafka-consumer-groups\.sh) |kcadm\.sh"  # other programs, which no test types
    r"|mnemolog models get"  # test_readme.py
    r"|^export |^MNEMOLOG_OIDC|mnemolog (serve|console|repair)"  # system/docs/test_guides_in_a_shell.py
    r"|--runtime kafka"  # system/docs/test_kafka_pages.py
    r"|\"http://127.0.0.1:8080|^memory = AsyncMemory",  # sdk/test_page.py, test_client.py
    re.MULTILINE,
)
"""The blocks that cannot run on a folder alone. `test_documents.py` checks that their commands parse."""
NEED_MEANING = {"recall.md"}
READERS_FILES = {
    "secret.txt": "hunter2\n",
    "mem0.json": json.dumps({"results": [{"id": "1", "memory": "Likes tea", "user_id": "bob"}]}),
    "chroma.json": json.dumps({"ids": ["n1"], "documents": ["Likes cake"], "metadatas": [{"user": "cy"}]}),
    "export/conversations.json": (ROOT / "examples" / "conversations.json").read_text("utf-8"),
}


def list_steps(page):
    """Return the language, the code and the shown output of each block that runs here. Output may be None."""
    steps = []
    for block in BLOCK.finditer((ROOT / "docs" / page).read_text("utf-8")):
        language, code, shown = block.groups()
        if NOT_RUN.search(code):
            continue
        if language == "console":
            steps += [("sh", *step) for step in re.findall(r"^\$ (.*)\n((?:[^$\n].*\n)*)", code, re.MULTILINE)]
        elif language == "sh":
            steps.append((language, code, shown))
        elif language == "python":
            comments = "".join(re.findall(r"print\(.*\)  # (.*\n)", code))
            steps.append((language, code, shown or comments or None))
    return steps


PAGES = sorted(page.name for page in ROOT.glob("docs/*.md") if page.name not in RUN_ELSEWHERE and list_steps(page.name))


def run_command(line):
    """Run a line in this process, which is quicker than a shell. It may have variables and read from a file."""
    words = [os.path.expandvars(word) for word in shlex.split(line, comments=True)]
    with pytest.MonkeyPatch.context() as patch:
        while "=" in words[0]:
            patch.setenv(*words.pop(0).split("=", 1))
        if words[-2] == "<":
            patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(Path(words[-1]).read_bytes())))
            del words[-2:]
        assert {"mnemolog": main, "mnemolog-verify": verifier.main}[words[0]](words[1:]) == 0, line


@pytest.fixture
def run_page(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    Path("export").mkdir()
    for name, text in READERS_FILES.items():
        Path(name).write_text(text, "utf-8")
    shutil.make_archive("export", "zip", "export")

    def run(page, *, readme=True):
        if page not in NEED_MEANING:
            monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
        for program in read_programs("../README.md") if readme else ():
            run_program(program)
        capsys.readouterr()
        for language, code, shown in list_steps(page):
            if language == "python":
                run_program(code)
            else:
                for line in join_lines(code):
                    run_command(line)
            printed = capsys.readouterr().out
            if key := re.search(r"signed by (\w{64})", printed):
                monkeypatch.setenv("KEY", key[1])
            for name, value in re.findall(r"^(MNEMOLOG_AUTHORIT\w+)=(\w+)$", printed, re.MULTILINE):
                monkeypatch.setenv(name, value)
            assert shown is None or matches(shown, printed), f"{code}\nprints:\n{printed}"

    return run


@pytest.mark.parametrize("page", sorted(set(PAGES) - {"coming-from.md", "privacy-requests.md", "upgrading.md"}))
def test_a_page_prints_what_it_shows(run_page, page):
    run_page(page)


def test_the_data_of_mem0_and_chromadb_reach_their_people(run_page):
    run_page("coming-from.md")
    with Memory("./memory") as memory:
        assert [entry.text for entry in memory.list(user="bob")] == ["Likes tea"]
        assert [(entry.key, entry.text) for entry in memory.list(user="cy")] == [("n1", "Likes cake")]


def test_after_a_privacy_request_only_the_copies_have_the_texts(run_page, tmp_path):
    run_page("privacy-requests.md")
    assert sorted(Path(file).name for file in find_files(tmp_path, b"called Mia")) == ["ann.json", "ann.txt"]
    assert not re.search(r"\bann\b", Path("receipt.json").read_text("utf-8"))


@pytest.mark.parametrize("release", ["e4da470", "38f171e3"])
def test_a_folder_of_an_earlier_release_is_upgraded(run_page, release):
    with tarfile.open(ROOT / "tests" / "golden" / "backups" / f"{release}.tar.xz") as archive:
        archive.extractall(filter="data")
    Path("folder").rename("memory")
    run_page("upgrading.md", readme=False)
    for folder in ("memory", "restored"):
        with Memory(folder) as memory:
            assert [hit.text for hit in memory.search_messages("tea", user="bob")] == ["I like tea."]


@pytest.mark.parametrize(("page", "test"), RUN_ELSEWHERE.items())
def test_a_page_that_is_left_out_has_its_own_test(page, test):
    assert f'"{page}"' in (ROOT / "tests" / test).read_text("utf-8")


def test_no_line_of_code_is_wider_than_the_site():
    """What a command prints may be wider: the site wraps it."""
    pages = [*ROOT.glob("*.md"), *ROOT.glob("*/README.md"), *ROOT.glob("docs/*.md")]
    too_wide = [
        f"{page.relative_to(ROOT)}: {line}"
        for page in pages
        for language, code, _ in BLOCK.findall(page.read_text("utf-8"))
        for line in code.splitlines()
        if len(line) > LINE_CHARACTERS and language != "text" and (language != "console" or line.startswith("$"))
    ]
    assert too_wide == []
