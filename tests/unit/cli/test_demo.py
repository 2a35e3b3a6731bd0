"""On SIGINT or SIGTERM, the demo stops the server that it started."""

from __future__ import annotations

import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from mnemolog.cli.demo.sdks import show_sdks

pytestmark = pytest.mark.unit

DEMO = """
import signal, sys, time
from mnemolog.cli.main import main
from mnemolog.cli.demo import command as demo

class Server:
    url = "http://127.0.0.1:1"
    def __init__(self, data, port):
        self.data = data
    def wait_ready(self):
        if "starting" in sys.argv:
            wait()
        return self
    def stop(self):
        print("stopped", flush=True)

def wait(*_):
    print("there", flush=True)
    time.sleep(60)

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs begin with it ignored
demo.ServerProcess, demo._open_story, demo.print_heading = Server, wait, lambda _: None
sys.exit(main(["demo"]))
"""


@pytest.mark.parametrize("when", ["starting", "running"])
@pytest.mark.parametrize(("told", "code"), [(signal.SIGTERM, 143), (signal.SIGINT, 130)])
def test_a_signal_stops_the_demos_server_even_during_startup(told: signal.Signals, code: int, when: str) -> None:
    with subprocess.Popen([sys.executable, "-c", DEMO, when], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "there\n"
        process.send_signal(told)
        assert process.stdout.readline() == "stopped\n"
    assert process.returncode == code


def test_the_demo_prints_install_instructions_if_the_sdks_are_missing(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "sap_cloud_sdk.agent_memory", None)
    monkeypatch.setenv("OAUTHLIB_INSECURE_TRANSPORT", "1")  # restores the variable, which the demo sets
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text("utf-8"))
    show_sdks(None)
    assert f"pip install {' '.join(project['dependency-groups']['sdks'])}\n" in capsys.readouterr().out
