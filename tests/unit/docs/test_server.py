"""Run the steps of `docs/operate/server.md`: serve an existing folder and read its data through a client."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from deploy.stack.kafka import free_port
from mnemolog import Memory
from mnemolog.client import MnemologError
from tests.support.examples import join_lines, read_programs, run_program

pytestmark = pytest.mark.unit


def test_a_folder_can_be_moved_behind_a_server(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_PORT", str(free_port()))  # 8080 may be taken
    make_folder, manage_tokens, *_ = read_programs("operate/server.md", "sh")
    subprocess.run(["/bin/sh", "-ec", make_folder], check=True)
    create, serve = (join_lines(block)[0].removeprefix("$ ") for block in read_programs("operate/server.md", "console"))

    created = subprocess.check_output(["/bin/sh", "-c", create], text=True)
    assert "tenant  local\n" in created
    for name, value in re.findall(r"(MNEMOLOG_\w+)=(\S+)", created):
        monkeypatch.setenv(name, value)
    with subprocess.Popen(["/bin/sh", "-c", f"exec {serve}"], stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout.readline().startswith(f"mnemolog serves {os.environ['MNEMOLOG_URL']} from ")
            run_program(*read_programs("operate/server.md"))
            assert [capsys.readouterr().out] == read_programs("operate/server.md", "text")

            subprocess.run(["/bin/sh", "-ec", manage_tokens], check=True)
            with Memory() as revoked, pytest.raises(MnemologError, match="token"):
                revoked.list(user="ann")
        finally:
            server.terminate()
            server.communicate()
