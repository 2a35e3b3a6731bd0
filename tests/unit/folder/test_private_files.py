"""What other accounts, Git and logs can see of a data folder."""

import os
import shutil
import subprocess
import sys

import pytest

from mnemolog import Memory
from mnemolog.domain.ports.storage import Scope
from mnemolog.projections.vectors.points import owner
from tests.support.files import find_files

pytestmark = pytest.mark.unit
GIT = shutil.which("git")


@pytest.fixture(autouse=True)
def small_model(monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no file modes")
def test_the_data_is_private_in_a_folder_that_others_can_read(tmp_path, request):
    umask = os.umask(0o022)
    request.addfinalizer(lambda: os.umask(umask))
    with Memory(tmp_path) as memory:
        memory.add("Likes tea.", user="ann")
        memory.search("tea", user="ann")
        paths = [*tmp_path.glob("mnemolog.db*"), tmp_path / "vectors"]
        assert {path.name for path in paths if path.stat().st_mode & 0o077} == set()
    assert len(paths) > 2


@pytest.mark.skipif(not GIT, reason="needs Git")
@pytest.mark.parametrize("exists", [False, True])
def test_git_ignores_a_new_folder(tmp_path, exists):
    subprocess.run([GIT, "init", "-q"], cwd=tmp_path, check=True)
    if exists:
        (tmp_path / "memory").mkdir()
    with Memory(tmp_path / "memory") as memory:
        memory.add("Likes tea.", user="ann")
    assert subprocess.check_output([GIT, "ls-files", "--others", "--exclude-standard"], cwd=tmp_path) == b""


def test_git_is_not_told_to_ignore_a_folder_that_has_other_files(tmp_path):
    (tmp_path / "app.py").touch()
    Memory(tmp_path).close()
    assert not (tmp_path / ".gitignore").exists()


def test_guarantee_7_no_file_confirms_the_name_of_a_forgotten_user(tmp_path):
    with Memory(tmp_path) as memory:
        memory.add("Likes tea.", user="ida-quist")
        assert memory.search("tea", user="ida-quist")
    with Memory(tmp_path) as memory:
        assert memory.forget(user="ida-quist").done

    digest = owner(Scope("local", "assistant", "ida-quist"))
    assert not find_files(tmp_path, digest.encode(), bytes.fromhex(digest), b"ida-quist")


def test_a_server_whose_output_is_redirected_prints_no_secret(tmp_path):
    command = [sys.executable, "-m", "mnemolog.runtime.cli", "serve", "--data", tmp_path, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            assert any("`mnemolog tokens create`" in line for line in server.stdout)
        finally:
            server.terminate()
        rest = server.stdout.read()
    assert "MNEMOLOG_TOKEN" not in rest
    assert "#once=" not in rest
