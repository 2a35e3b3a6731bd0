"""A green run has run the quick, medium and essential tests, and a green release run has run all tests."""

import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[2]
SUITE = {
    "unit/test_quick.py": "def test_quick(): pass",
    "unit/docs/test_page.py": "def test_medium(): pass",
    "system/test_late.py": "def test_late(): pass",
    "system/benchmarks/test_timed.py": "def test_timed(): pass",
    "system/hooks/test_coding_agents.py": "def test_a(): pass\ndef test_b(): pytest.skip('no Codex')",
    "system/folder/test_kill.py": "def test_guarantee_9_a(): pass",
    "system/kafka/test_killing.py": (
        "@pytest.mark.parametrize('x', ['sequencer'])\ndef test_guarantee_9_b(x): pass\n"
        "def test_a_projector_that_is_cut_off(): pass"
    ),
    "system/kafka/test_kafka_log.py": "def test_guarantee_7_what_was_erased_leaves_the_files(): pass",
    "sdk/test_sap_guide.py": "@pytest.mark.parametrize('x', ['kafka'])\ndef test_sdk(x): pytest.skip('no Java')",
}
WHOLE_SUITE = SUITE | {
    "system/hooks/test_coding_agents.py": "@pytest.mark.xfail\ndef test_a(): assert False",
    "system/test_qdrant.py": "def test_excused(): pytest.skip('no Qdrant server: none answers')",
    "sdk/test_sap_guide.py": "@pytest.mark.parametrize('x', ['kafka'])\ndef test_sdk(x): pass",
}


def run_suite(folder, files, *options):
    """Return the exit code and the output of pytest on these files, with our plugins."""
    for name, source in files.items():
        (path := folder / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"import pytest\n{source}")

    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "", "PYTHONPATH": str(ROOT)}
    plugins = ["-ptests.selection", "-ptests.support.reporting", "-pxdist", "--import-mode=importlib"]
    command = [sys.executable, "-P", "-m", "pytest", *plugins, *options]
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("options", "code", "output"),
    [
        (["--minutes=0"], 0, ["7 passed, 3 skipped", "came first: tests/system/test_late.py", "limit cut 1 tests"]),
        (["--essential"], 1, ["1 failed, 8 passed", "essential. Skipped: no Java", "1 no Codex"]),
        (["--nightly=7", "-v"], 0, ["9 passed, 2 skipped", "test_timed PASSED"]),
        (["tests/system/benchmarks"], 0, ["1 passed"]),
        (["--essential", "tests/system"], 4, ["no test matches"]),
        (["-m", "not medium and not slow"], 0, ["1 passed, 1 skipped"]),
        (["-m", "medium or slow", "--minutes=0", "-v"], 0, ["test_medium PASSED", "6 passed, 2 skipped"]),
    ],
)
def test_only_non_essential_slow_tests_may_be_skipped(tmp_path, options, code, output):
    exit_code, printed = run_suite(tmp_path, SUITE, *options)
    assert exit_code == code
    assert all(part in printed for part in output), printed


@pytest.mark.parametrize(
    ("source", "options", "code", "output"),
    [
        ("", [], 0, "8 passed, 1 skipped, 1 xfailed"),
        ("", ["--minutes=0"], 1, "was skipped: the time limit came first"),
        ("", ["-k", "quick"], 4, "needs every test"),
        ("", ["--part=units"], 4, "needs every test"),
        ("", ["tests/unit"], 4, "no test matches"),
        ("def test_a(): pytest.skip('no Codex')", [], 1, "was skipped: no Codex"),
        ("@pytest.mark.skipif(True, reason='no Node')\ndef test_a(): pass", [], 1, "was skipped: no Node"),
        ("pytest.importorskip('a_framework')", ["--numprocesses=1"], 1, "was skipped: could not import 'a_framework'"),
    ],
)
def test_a_release_fails_unless_every_test_has_run_or_is_excused(tmp_path, source, options, code, output):
    exit_code, printed = run_suite(tmp_path, WHOLE_SUITE | {"unit/test_more.py": source}, "--release", *options)
    assert (exit_code, output in printed) == (code, True), printed


def test_a_long_run_prints_a_failure_before_the_next_test_and_records_each_cost(tmp_path):
    source = "import time\ndef test_a(): assert 1 + 1 == 3\ndef test_b(): time.sleep(0.2)"
    options = ["--instafail", "--timings=build/timings.tsv", "--numprocesses=1", "-v"]
    _, printed = run_suite(tmp_path, {"unit/test_two.py": source}, *options)

    assert printed.index("assert 1 + 1 == 3") < printed.index("PASSED")
    rows = [line.split("\t") for line in (tmp_path / "build/timings.tsv").read_text().splitlines()]
    assert [test for _, _, test in rows] == ["tests/unit/test_two.py::test_a", "tests/unit/test_two.py::test_b"]
    assert float(rows[1][1]) >= 0.2


def test_a_long_run_ends_with_its_twenty_most_costly_files(tmp_path):
    files = {f"unit/test_{number}.py": "def test_a(): pass" for number in range(21)}
    files["unit/test_long.py"] = "import time\ndef test_a(): time.sleep(0.3)\ndef test_b(): time.sleep(0.3)"
    _, printed = run_suite(tmp_path, files, "--timings=timings.tsv")

    seconds = {path: int(seconds) for seconds, path in re.findall(r"(?m)^ +(\d+) +\d+ (tests/\S+)$", printed)}
    assert len(seconds) == 20
    assert seconds["tests/unit/test_long.py"] >= 1


def test_the_jobs_of_the_workflow_together_run_each_test_once(tmp_path):
    def list_tests(*options):
        code, printed = run_suite(tmp_path, WHOLE_SUITE, "--collect-only", "--quiet", "--essential", *options)
        assert code == 0, printed
        return re.findall(r"(?m)^tests/\S+::\S+", printed)

    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    parts = workflow["jobs"]["tests"]["strategy"]["matrix"]["part"]

    assert sorted(test for part in parts for test in list_tests(f"--part={part}")) == sorted(list_tests())


def test_each_pattern_names_a_file_that_exists():
    """Otherwise a renamed file would silently rejoin `make test`."""
    files = [path.relative_to(ROOT).as_posix() for path in ROOT.glob("tests/**/test_*.py")]
    for pattern in runpy.run_path(str(ROOT / "tests" / "selection.py"))["MEDIUM"]:
        assert any(re.match(pattern.partition("::")[0], file) for file in files), pattern


def test_under_a_time_limit_the_tests_that_are_never_cut_run_first(tmp_path):
    files = SUITE | {"system/folder/test_kill.py": "def test_guarantee_9_a(): pass\ndef test_optional(): pass"}
    options = ["--minutes=60", "--numprocesses=1", "--dist=loadgroup", "-v"]
    _, printed = run_suite(tmp_path, files, *options)

    assert printed.index("::test_medium") < printed.index("::test_optional")
    assert printed.index("::test_medium") < printed.index("::test_late")


def test_ci_samples_each_sdk_file_on_kafka_and_a_release_runs_it_whole(tmp_path):
    source = "pytestmark = pytest.mark.parametrize('x', ['embedded', 'kafka'])\n"
    files = WHOLE_SUITE | {"sdk/test_people.py": source + "def test_one(x): pass\ndef test_two(x): pass"}

    _, in_ci = run_suite(tmp_path, files, "-v", "-m", "(medium or slow) and not release")
    _, in_release = run_suite(tmp_path, files, "-v", "--release")

    assert re.findall(r"test_people.py::test_(\S+) PASSED", in_ci) == ["one[kafka]", "one[embedded]", "two[embedded]"]
    assert "test_two[kafka] PASSED" in in_release
