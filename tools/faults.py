"""Plant each fault of `tests/faults/` in a clone of the last commit, and exit with 1 unless the tests catch them all.

A fault is a patch that breaks a guarantee. The text above its diff describes the fault, and has a line such as
`Tests: tests/unit/test_flushing.py`. One of that file's quick or medium tests of a guarantee must fail. The line may
also name a single test, as in `tests/unit/test_flushing.py::test_name`.
"""

# ruff: noqa: S603, S607, T201 -- a command that runs git and pytest, and prints their results

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[1]
FAULTS = ROOT / "tests" / "faults"


def read_test_file(patch: Path) -> str:
    """Return the test file that a patch names. Raises ValueError if it names none."""
    if found := re.search(r"^Tests: (\S+)$", patch.read_text("utf-8"), re.MULTILINE):
        return found[1]

    message = f"{patch} needs a line such as 'Tests: tests/unit/test_flushing.py' above its diff"
    raise ValueError(message)


def _run_git(folder: Path, *arguments: str | Path, check: bool = True) -> bool:
    return not subprocess.run(["git", *arguments], cwd=folder, check=check).returncode


def _run_tests(clone: Path, files: Iterable[str]) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-qx", "-k", "guarantee_", "-m", "not slow", *files]
    environment = {**os.environ, "PYTHONPATH": str(clone)}
    return subprocess.run(command, cwd=clone, env=environment, capture_output=True, text=True, check=False)


def _try_fault(clone: Path, patch: Path, test_file: str) -> bool:
    """Plant a fault, print the result of the tests, and return whether a test failed."""
    if not _run_git(clone, "apply", "-C1", patch, check=False):
        print(f"{patch.stem}: the patch no longer applies; update it")
        return False

    failure = re.search(r"^FAILED (\S+)", _run_tests(clone, [test_file]).stdout, re.MULTILINE)
    _run_git(clone, "checkout", "--quiet", ".")
    print(f"{patch.stem}: caught by {failure[1]}" if failure else f"{patch.stem}: NOT CAUGHT", flush=True)
    return failure is not None


def main() -> int:
    """Check that the tests pass without a fault, and then try each fault."""
    parser = argparse.ArgumentParser(prog="python -m tools.faults", description=__doc__)
    parser.add_argument("patches", nargs="*", type=Path, help="the faults to plant (default: all)")
    patches = parser.parse_args().patches or sorted(FAULTS.glob("*.patch"))
    try:
        test_files = {patch.resolve(): read_test_file(patch) for patch in patches}
    except (OSError, ValueError) as error:
        parser.error(str(error))

    with TemporaryDirectory(prefix="mnemolog-faults-") as folder:
        clone = Path(folder)
        _run_git(ROOT, "clone", "--quiet", ".", clone)
        if (ROOT / ".stack").exists():  # avoids downloading Kafka again
            (clone / ".stack").symlink_to(ROOT / ".stack")
        if (unmodified := _run_tests(clone, sorted(set(test_files.values())))).returncode:
            print(unmodified.stdout, unmodified.stderr, "The tests fail without any fault.", sep="\n")
            return 2
        caught = sum(_try_fault(clone, patch, test_file) for patch, test_file in test_files.items())

    print(f"The tests caught {caught} of {len(test_files)} faults.")
    return int(caught < len(test_files))


if __name__ == "__main__":
    sys.exit(main())
