"""`docs/tutorial.md`: its program and commands run as printed, with OpenAI's client and a scripted server."""

import re
import shlex
import sqlite3
from contextlib import closing

import pytest

from mnemolog.cli.main import main
from tests.support import models
from tests.support.examples import matches, read_programs, run_program
from tests.support.files import find_files

pytestmark = pytest.mark.unit
ANSWERS = ["What a lovely name!", "Mia.", "How about an apple?", "I don't know."]


def read_vectors(folder):
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        return [value for (value,) in database.execute("SELECT value FROM view_attachments WHERE name = 'vector'")]


def test_the_tutorial_chat_remembers_the_user_and_erasure_removes_the_vectors(tmp_path, monkeypatch, capsys):
    pytest.importorskip("openai")
    monkeypatch.chdir(tmp_path)
    (chat,) = read_programs("tutorial.md")
    steps = re.findall(r"^\$ (.*)\n((?:[^$\n].*\n)*)", "".join(read_programs("tutorial.md", "console")), re.MULTILINE)
    answers = iter(ANSWERS)

    with models.serving() as model:
        model.says = lambda request: models.said(request, next(answers))
        for name, value in {"OPENAI_BASE_URL": model.url, "MODEL": "any", "OPENAI_API_KEY": "unused"}.items():
            monkeypatch.setenv(name, value)

        for command, shown in steps:
            program, *arguments = shlex.split(command)
            if "erase" in arguments:
                vectors = read_vectors(tmp_path / "memory")
            if program == "python":
                monkeypatch.setattr("sys.argv", arguments)
                run_program(chat)
            else:
                assert main(arguments) == 0
            printed = capsys.readouterr().out
            assert matches(shown, printed), printed

    assert ["called Mia" in str(body["messages"]) for _, body in model.asked] == [True, True, True, False]
    assert vectors
    assert not find_files(tmp_path, b"called Mia", *vectors)
