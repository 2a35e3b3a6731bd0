"""The worker processes of an audit or rebuild exit with the command."""

import subprocess
import sys

PROGRAM = """
import os
from mnemolog.process import pool
with pool.processes(2, print) as several:
    print(several.pool.submit(abs, -7).result(), flush=True)
    os._exit(9)
"""


def test_no_process_outlives_a_killed_command():
    """The workers inherit the pipes, so reading ends only when the last worker has exited."""
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=False, timeout=120)
    assert (ended.returncode, ended.stdout) == (9, b"7\n")
