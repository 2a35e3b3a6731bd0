"""Report at the end of a run which servers its processes used.

PYTEST_DONT_REWRITE: helpers import this plugin before pytest does.
"""

import pytest

_used: set[str] = set()


def note_server(kind, description):
    _used.add(f"{kind}: {description}")


def pytest_sessionfinish(session):
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["servers"] = sorted(_used)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node):
    _used.update(getattr(node, "workeroutput", {}).get("servers", ()))  # a crashed worker has no report


def pytest_terminal_summary(terminalreporter):
    for line in sorted(_used):
        terminalreporter.write_line(line)
