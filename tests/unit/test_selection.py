"""A green run means that the quick and the essential tests have run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.unit
SUITE = {
    "unit/test_quick.py": "def test_quick(): pass",
    "system/test_late.py": "def test_late(): pass",
    "system/hooks/test_coding_agents.py": "def test_a(): pass\ndef test_b(): pytest.skip('no Codex')",
    "system/folder/test_kill.py": "def test_guarantee_9_a(): pass",
    "system/kafka/test_killing.py": "@pytest.mark.parametrize('x', ['sequencer'])\ndef test_guarantee_9_b(x): pass",
    "system/kafka/test_kafka_log.py": "def test_guarantee_7_what_was_erased_leaves_the_files(): pass",
    "sdk/test_sap_guide.py": "@pytest.mark.parametrize('x', ['kafka'])\ndef test_sdk(x): pytest.skip('no Java')",
}


@pytest.mark.parametrize(
    ("options", "code", "output"),
    [
        (["--minutes=0"], 0, ["5 passed, 3 skipped", "came first: tests/system/test_late.py", "1 no Java"]),
        (["--essential", "--rotate=a"], 1, ["1 failed, 6 passed", "essential. Skipped: no Java", "1 no Codex"]),
        (["--essential", "tests/system"], 4, ["no test matches"]),
    ],
)
def test_only_other_slow_tests_may_be_left_out(tmp_path, options, code, output):
    for name, source in SUITE.items():
        (path := tmp_path / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"import pytest\n{source}")
    (tmp_path / "conftest.py").write_bytes((Path(__file__).parents[1] / "selection.py").read_bytes())
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    command = [sys.executable, "-m", "pytest", *options]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == code
    assert all(part in done.stdout + done.stderr for part in output), done.stdout
