"""Make SIGTERM stop the first process of a container.

Linux discards a signal sent to PID 1 unless the process has a handler for it. Servers and workers only install their
handlers after seconds of imports, and most other commands install none. This module must therefore import quickly.
"""

from __future__ import annotations

import os
import signal


def exit_on_sigterm() -> None:
    """End the process on SIGTERM, until a command installs its own handler for a graceful shutdown."""
    signal.signal(signal.SIGTERM, _exit)


def _exit(number: int, _: object) -> None:
    # Exit as abruptly as any other process does, with the code that a shell would report. An exception could be
    # swallowed by the import or callback that it interrupts.
    os._exit(128 + number)
