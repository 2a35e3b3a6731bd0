"""What is slow, what runs in one process, and what a time limit leaves out.

1. `SLOW` is the whole difference between `make test` and `make test-all`: a test that it names has the marker `slow`.
2. Side by side, the tests of a file stay in one process, and those on one deployment do, so that it starts once. There
   are two on Kafka, because half of the slow tests need one, and they wait more than they compute.
3. With `--minutes`, slow tests that have not begun by then are skipped, and the last lines say how many of which file.
   `--rotate` varies which come first. Quick tests and those in `UNCUT` are never cut.
"""

from __future__ import annotations

import gc
import random
import re
import time
from collections import Counter
from pathlib import Path

import pytest

SLOW = {
    r"tests/system/": "real processes are killed, frozen, cut off and watched",
    r"tests/simulation/.*\[seeds (?!0-)": "the first worlds say most",
    r"tests/sdk/.*\[(kafka|secured)\b": "every request once more on Kafka, and with TLS and logins",
    r"tests/contract/test_store\.py.*\[redis cluster": "the contract once more, on three nodes",
    r"tests/(contract|sdk)/.*(\[.*\bkvrocks\b|test_kvrocks)": "the views on disk, in a server that few machines have",
    r"tests/contract/.*\[.*\bfront\b": "the contract once more, on what stands in for Qdrant in the system tests",
    r"tests/sdk/test_five_agents": "each framework once more, in one example",
    r"tests/sdk/test_mcp\.py::test_guarantee_2_a_kill|tests/contract/.*kill_9.*\[(1|260)\]": "further kills",
    r"tests/unit/.*test_a_large_partition_is_decided_in_several": "verifies once more, in a pool of processes",
    r"tests/packaging/test_installing": "builds and installs in four ways",
    r"tests/unit/.*\[minilm\b": "the default model on PyTorch, as everything that asks for the fixture `pytorch`",
    r"tests/unit/test_own_parsers.*\b20000\b": "the same accidents as before, many more of them",
    r"tests/unit/folder/repair/test_every_page.*(outside|wide|kept)": "dozens of repairs; one such test stays quick",
    r"tests/unit/docs/test_first_guides.*\[server\]": "the manual's tests once more, on a server",
    r"tests/unit/client/test_types.*mypy": "runs the type checker",
    r"tests/unit/tools/test_site": "builds the whole site",
}
"""What `make test` leaves out, and why."""
SMOKE = r"tests/sdk/test_(sap|datarobot)_guide.*\[kafka\b"
"""Of these, what it runs all the same: both official clients on the distributed runtime."""
ESSENTIAL = (
    SMOKE,
    r"tests/system/folder/test_kill\.py::test_guarantee_9_",
    r"tests/system/kafka/test_killing\.py::test_guarantee_9_.*\[sequencer\]",
    r"tests/system/kafka/test_kafka_log\.py::test_guarantee_7_what_was_erased_leaves_the_files",
)
"""What CI cannot pass without: both SDKs on Kafka, kill -9 under load on both runtimes, erasure in Kafka's files."""
UNCUT = (*ESSENTIAL, r"tests/system/(chat/test_chat_page|hooks/test_coding_agents|models/test_real_models)\.py")
"""What comes first and has no time limit. Tests with others' programs are not essential, as a download can fail."""
SECOND = r"tests/sdk/test_(?!sap_guide)[m-z]"
"""The tests on Kafka's second deployment; none that `make test` runs."""
_SHORTEST = r"tests/unit/(domain|gateway|workers)/"
_LIMIT = "the time limit came first"
_BEGUN = pytest.StashKey[float]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--minutes", type=float, help="skip the slow tests that have not begun after so many minutes")
    parser.addoption("--rotate", metavar="SEED", help="run the files in an order made from this, such as the date")
    parser.addoption("--essential", action="store_true", help="fail if an essential test is missing or skipped")


def pytest_configure(config: pytest.Config) -> None:
    """Note when the run began."""
    config.stash[_BEGUN] = time.monotonic()
    config.option.loadscopereorder = False  # or xdist would order the groups by their size


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import the system tests only to deselect them; `--essential` looks whether its own are there."""
    quick = config.getoption("markexpr") == "not slow" and not config.getoption("--essential")
    return True if quick and collection_path == config.rootpath / "tests" / "system" else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark what is slow, before `-m` selects, and what stays together, for `--dist loadgroup`."""
    for item in items:
        named = any(re.match(name, item.nodeid) for name in SLOW) and not re.match(SMOKE, item.nodeid)
        if named or "pytorch" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.slow)
        item.add_marker(pytest.mark.xdist_group(_choose_group(item)))
    for pattern in ESSENTIAL if config.getoption("--essential") else ():
        if not any(re.match(pattern, item.nodeid) for item in items):
            message = f"no test matches {pattern}, which is essential"
            raise pytest.UsageError(message)
    if seed := config.getoption("--rotate"):
        first = {item.path for item in items if _is_uncut(item) and item.get_closest_marker("slow")}
        items.sort(key=lambda item: (item.path not in first, random.Random(seed + _file(item.nodeid)).random()))
    else:
        items.sort(key=_rank_start)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Spare the garbage collector the millions of objects that the frameworks' imports make."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def _is_essential(item: pytest.Item) -> bool:
    return any(re.match(pattern, item.nodeid) for pattern in ESSENTIAL)


def _is_uncut(item: pytest.Item) -> bool:
    return any(re.match(pattern, item.nodeid) for pattern in UNCUT)


def _file(test: str) -> str:
    return test.partition("::")[0]


def _choose_group(item: pytest.Item) -> str:
    """Name the group of a test: its deployment, its simulated worlds, else its file."""
    test = item.nodeid
    if "kafka" in getattr(item, "fixturenames", ()) and not item.get_closest_marker("slow"):
        return "kafka"  # or a second process would start a broker
    if re.match(r"tests/sdk/.*\[embedded\b", test):
        return "embedded"
    shared = re.search(r"\[(kafka|secured|kvrocks|seeds \d+)\b", test)
    if shared is None:
        return _file(test)
    return "second kafka" if shared[1] == "kafka" and re.match(SECOND, test) else shared[1]


def _rank_start(item: pytest.Item) -> int:
    """Begin with the longest groups. A broker is never idle, so it starts late, beside the shortest files."""
    group = _choose_group(item)
    if group == "embedded" or item.get_closest_marker("slow"):
        return 0
    if group == "kafka":
        return 2
    return 3 if re.match(_SHORTEST, group) else 1


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip what would begin too late."""
    minutes = item.config.getoption("--minutes")
    may_wait = minutes is not None and item.get_closest_marker("slow") and not _is_uncut(item)
    if may_wait and time.monotonic() - item.config.stash[_BEGUN] > minutes * 60:
        pytest.skip(_LIMIT)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Fail an essential test that was skipped, for example because Kafka did not start."""
    report = yield
    if report.skipped and item.config.getoption("--essential") and _is_essential(item):
        report.outcome, report.longrepr = "failed", f"This test is essential. {report.longrepr[2]}"
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say what was skipped: a line for each reason, and for each file that the time limit has cut."""
    reasons: Counter[str] = Counter()
    for report in terminalreporter.stats.get("skipped", []):
        reason = report.longrepr[2].removeprefix("Skipped: ").partition("\n")[0]
        reasons[f"{reason}: {_file(report.nodeid)}" if reason == _LIMIT else reason] += 1
    if reasons:
        terminalreporter.section("skipped")
        for reason, count in sorted(reasons.items()):
            terminalreporter.write_line(f"{count:4} {reason}")
