"""Commands and folders under Windows and macOS conditions, which are simulated on other systems."""

import http.client
import json
import os
import subprocess
import sys
import textwrap
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.cli import conversations
from mnemolog.cli.main import main
from mnemolog.files import WINDOWS
from mnemolog.folder import first_start

pytestmark = pytest.mark.unit
needs_limits = pytest.mark.skipif(WINDOWS, reason="Windows has no limit of open files")
COMMAND = "import sys; from mnemolog.runtime.cli import main; sys.exit(main())"
TEXT = "Łukasz lives in 東京."


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.chdir(tmp_path)


def run_python(program, *arguments, **variables):
    command = [sys.executable, "-c", textwrap.dedent(program), *arguments]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, check=False)


def limit_open_files(soft, hard):
    """Return Python code that sets the open file limits."""
    return f"import resource; resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}))\n"


def test_redirected_output_is_utf_8_whatever_the_code_page_is():
    with Memory("memory") as memory:
        memory.add(TEXT, user="Łukasz")
    for command in (["people", "export"], ["export"]):
        done = run_python(COMMAND, *command, "Łukasz", "--data", "memory", PYTHONIOENCODING="cp1252")
        assert json.loads(done.stdout.decode())["memories"][0]["content"] == TEXT
    done = run_python(COMMAND, "people", "erase", "łukasz", "--data", "memory", PYTHONIOENCODING="cp1252")
    assert "'Łukasz'" in done.stderr.decode()


@pytest.mark.skipif(WINDOWS, reason="Windows has access lists instead of modes")
def test_every_folder_with_data_is_private_without_a_umask(monkeypatch):
    with ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o022))
        monkeypatch.setattr(os, "umask", lambda _: 0)
        for command in (
            "tokens create --tenant acme --data new/served",
            "add tea --user ann --data added",
            "backup backups/monday --data added",
            "restore backups/monday --force --data restored",
            "repair repaired --data added",
            "audit export exported --data added",
        ):
            assert main(command.split()) == 0, command
    folders = ["new", "new/served", "added", "backups", "backups/monday", "restored", "repaired", "exported"]
    assert {folder: Path(folder).stat().st_mode & 0o777 for folder in folders} == dict.fromkeys(folders, 0o700)


def test_a_folder_can_be_shared_even_if_a_stale_channel_cannot_be_deleted(monkeypatch):
    """Windows cannot delete a file that a waiting guest is reading."""
    run_python("import os, mnemolog; memory = mnemolog.Memory('memory'); memory.add('tea', user='ann'); os._exit(0)")
    assert Path("memory/channel/address.json").exists()
    with monkeypatch.context() as patch:
        patch.setattr("shutil.rmtree", lambda *_, **__: None)
        holder = Memory("memory")
    with holder:
        guest = run_python("import mnemolog; print(mnemolog.Memory('memory', patience=20).list(user='ann')[0].text)")
    assert guest.stdout.strip() == b"tea", guest.stderr


@needs_limits
def test_a_program_raises_a_low_open_file_limit_and_reports_reaching_the_hard_limit():
    program = """
        from mnemolog.client import Memory, Unavailable
        memories = []
        try:
            for number in range(20):
                memories.append(Memory(f"folder-{number}"))
                memories[-1].add("tea", user="ann")
                assert memories[-1].search("tea", user="ann")
        except Unavailable as error:
            print(len(memories), error)
        assert memories[0].search("tea", user="ann")
    """
    done = run_python(limit_open_files(64, 256) + textwrap.dedent(program))
    count, error = done.stdout.decode().split(" ", 1)
    assert (done.returncode, int(count) >= 2) == (0, True), done.stderr
    assert "too many open files; raise its hard limit" in error


@contextmanager
def serve(program):
    command = [sys.executable, "-c", program, "serve", "--data", "memory", "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, encoding="utf-8") as server:
        try:
            yield server, int(server.stdout.readline().split()[2].rpartition(":")[2])
        finally:
            server.kill()


@needs_limits
def test_the_server_logs_the_cause_when_it_reaches_the_open_file_limit():
    with serve(limit_open_files(100, 200) + COMMAND) as (server, port), ExitStack() as connections:
        assert any("search is ready" in line for line in server.stdout)
        for count in range(200):  # noqa: B007 -- it is checked after the loop
            connection = connections.enter_context(closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)))
            try:
                connection.request("GET", "/health/live")
                connection.getresponse().read()
            except OSError:
                break
        assert 100 < count < 199
        assert "too many open files" in next(line for line in server.stderr if "new ones are dropped" in line)


def test_a_time_that_the_system_cannot_localize_is_shown_in_utc():
    class Before1970(datetime):
        def astimezone(self, *_):
            raise OSError(22, "Invalid argument")

    assert conversations.format_time(Before1970(1969, 7, 21, 2, 56, tzinfo=UTC)) == "1969-07-21 02:56 UTC"


@pytest.mark.parametrize(
    ("shell", "command"),
    [
        (None, "$env:MNEMOLOG_URL='http://a'; $env:MNEMOLOG_TOKEN='b'"),
        ("/usr/bin/bash", "export MNEMOLOG_URL=http://a MNEMOLOG_TOKEN=b"),
    ],
)
def test_the_setup_command_on_windows_uses_powershell_or_git_bash_syntax(shell, command, monkeypatch):
    monkeypatch.setattr(first_start, "WINDOWS", True)
    monkeypatch.delenv("SHELL", raising=False)
    if shell:
        monkeypatch.setenv("SHELL", shell)
    assert first_start.format_variables("http://a", "b") == command


def test_shell_completion_works_without_the_worker_dependencies():
    block = "import sys; sys.modules.update(dict.fromkeys(['aiokafka', 'faust', 'qdrant_client', 'redis'])); "
    done = run_python(block + COMMAND, "completion", "bash")
    assert (done.returncode, done.stderr) == (0, b"")
    assert b"--dry-run" in done.stdout
    assert b"topics" in done.stdout
