"""The README's programs and its search in the shell, as typed, in an empty folder."""

import re
import shlex
from pathlib import Path

import pytest

from mnemolog.cli.main import main

pytestmark = pytest.mark.unit
README = (Path(__file__).parents[3] / "README.md").read_text("utf-8")


def test_a_new_chat_and_the_shell_recall_the_earlier_one(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    exec("\n".join(re.findall(r"```python\n(.*?)```", README, re.DOTALL)), {})  # noqa: S102 -- it is our own
    first, _, context = capsys.readouterr().out.partition("\n")
    assert first == "Ann prefers dark mode."
    assert "My daughter is called Mia." in context
    assert main(shlex.split(re.search(r"^mnemolog (search .*)", README, re.MULTILINE)[1])) == 0
    assert "My daughter is called Mia." in capsys.readouterr().out
