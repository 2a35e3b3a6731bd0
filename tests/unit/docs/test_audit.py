"""docs/privacy/audit.md as typed, in an empty directory."""

import re
import shlex
from pathlib import Path

import pytest

from mnemolog.audit import verifier
from mnemolog.cli.main import main

pytestmark = pytest.mark.unit

PAGE = Path(__file__).parents[3] / "docs" / "privacy/audit.md"


def test_every_command_of_the_page_runs_and_tells_its_story(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    variables, outputs = {}, {}
    for line in "".join(re.findall(r"```sh\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)).splitlines():
        assignment = re.fullmatch(r"(\w+)=\$\((.*)\)", line)
        program, *arguments = (variables.get(word, word) for word in shlex.split(assignment[2] if assignment else line))
        assert {"mnemolog": main, "mnemolog-verify": verifier.main}[program](arguments) == 0, line
        output = outputs[arguments[1] if arguments[0] == "audit" else arguments[0]] = capsys.readouterr().out
        if assignment:
            variables[f"${assignment[1]}"] = output.strip()
        elif key := re.search(r"signed by (\w{64})", output):
            variables["$KEY"] = key[1]

    assert 'content: "Ann prefers dark mode." → "Ann prefers light mode."' in outputs["show"]
    assert ('"content":"Ann prefers dark mode."' in outputs["replay"], "light" in outputs["replay"]) == (True, False)
    assert outputs["verify"].splitlines()[-1] == "nothing differs"
    assert "nothing is left" in outputs["receipt"]
    assert "operator/cli  audit of agent assistant invoker ann" in outputs["usage"]
