"""Run commands, wait for conditions, and report progress."""

import shlex
import subprocess
import sys
import time


class LabError(Exception):
    """A step of the lab failed, so the run could not be judged."""


def say(text):
    sys.stdout.write(f"{time.strftime('%H:%M:%S')} {text}\n")
    sys.stdout.flush()


def run(*command, script=None):
    """Run a command with `script` as its input, and return its output. Raises LabError."""
    words = list(map(str, command))
    process = subprocess.run(words, input=script, capture_output=True, text=True, check=False)
    if process.returncode:
        message = f"{shlex.join(words)[-200:]}: {(process.stderr or process.stdout).strip()[-400:]}"
        raise LabError(message)
    return process.stdout


def wait_for(what, condition, seconds=300):
    """Return the first true result of `condition`, which may fail while servers start. Raises LabError on timeout."""
    deadline = time.monotonic() + seconds
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except Exception as error:  # noqa: BLE001 -- each client library has its own errors, and the last is reported
            last_error = f" ({error!r})"
        time.sleep(0.5)
    message = f"timed out after {seconds} s while waiting for {what}{last_error}"
    raise LabError(message)
