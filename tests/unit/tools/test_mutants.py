"""`make mutants`, on a small repository of its own."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tools import mutants
from tools.mutants.__main__ import draw_sample
from tools.mutants.finding import list_mutants, plant_mutants

OLD = """
COLOURS = {"red", "green"}

def is_known(colour):
    return colour in COLOURS
"""
NEW = """
import os

COLOURS = {"red", "green", "blue", "black"}

def is_known(colour):
    return colour in COLOURS

def price(count, is_member):
    if count >= 10 and is_member:
        return 1
    return 2

def name(value):
    match value:
        case int() | float():
            return "number"

def greet(is_late):
    return "night" if is_late else "day"

def leave(is_fatal):
    if is_fatal:
        os._exit(1)
"""
TESTS = """
import os, subprocess, sys
from mnemolog import shop

def test_colours():
    assert shop.is_known("blue")

def test_price():
    assert [shop.price(11, True), shop.price(9, True)] == [1, 2]

def test_name():
    assert shop.name(1) == "number"

def test_child():
    code = "from mnemolog import shop; print(shop.greet(True))"
    assert subprocess.check_output([sys.executable, "-c", code]) == b"night\\n"

def test_leave():
    assert "SECRET" not in os.environ
    shop.leave(False)

def test_broken():
    assert shop.price(11, False) == 0
"""


def git(root, *arguments):
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
    return subprocess.run(command, cwd=root, check=True, capture_output=True, text=True).stdout


def mutate(root, *arguments):
    command = [sys.executable, "-B", "-m", "tools.mutants", *arguments]
    environment = os.environ | {"PYTHONPATH": str(root), "SECRET": "not for the tests"}
    return subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture
def root(tmp_path):
    """Return a repository with OLD in `main`, and NEW and its tests uncommitted."""
    shutil.copytree(Path(mutants.__file__).parent, tmp_path / "tools/mutants")
    files = {
        "pytest.ini": "[pytest]\naddopts = --disable-plugin-autoload",
        ".gitignore": "build\n__pycache__",
        "tools/__init__.py": "",
        "mnemolog/__init__.py": "",
        "mnemolog/shop.py": OLD,
        "tests/conftest.py": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    git(tmp_path, "init", "--initial-branch=main")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "--message=old")
    (tmp_path / "mnemolog/shop.py").write_text(NEW)
    (tmp_path / "tests/test_shop.py").write_text(TESTS)
    return tmp_path


@pytest.mark.parametrize("jobs", ["1", "2"])
def test_survivors_are_printed_until_a_test_catches_them(root, jobs):
    source = root / "mnemolog/shop.py"
    before = git(root, "status", "--short"), source.stat().st_mtime_ns

    result = mutate(root, "--jobs", jobs)

    assert result.stdout.splitlines() == [
        "mnemolog/shop.py:4 COLOURS: without `'black'` [survived]",
        "mnemolog/shop.py:10 price: `count >= 10` becomes `count > 10` [changes nothing in any test]",
        "mnemolog/shop.py:10 price: `is_member` is always true [changes nothing in any test]",
        "mnemolog/shop.py:16 name: case without `float()` [changes nothing in any test]",
        "mnemolog/shop.py:20 greet: `is_late` is always true [changes nothing in any test]",
        "mnemolog/shop.py:23 leave: `is_fatal` is always false [changes nothing in any test]",
        "The tests caught 6 of 12 mutants.",
    ], result.stderr
    assert result.returncode == 1
    assert "1 tests fail without a mutant" in result.stderr
    assert (git(root, "status", "--short"), source.stat().st_mtime_ns) == before

    (root / "tests/test_bound.py").write_text("from mnemolog.shop import *\ndef test(): assert price(10, True) == 1")
    assert mutate(root, "--again", "--tests", "tests/test_bound.py").stdout.endswith("caught 1 of 6 mutants.\n")


def test_a_trial_ends_at_its_first_failure_even_in_a_background_job(root):
    """A shell starts its background jobs with SIGINT ignored."""
    marker = root / "build/continued"
    marker.parent.mkdir()
    (root / "mnemolog/shop.py").write_text("def greet(is_late):\n    return is_late or 'day'\n")
    (root / "tests/test_shop.py").write_text(f"""
import time, pathlib
from mnemolog.shop import greet

def test_shop_greet():
    assert greet(True) is True

def test_later():
    if greet(True) is not True:
        time.sleep(10)
        pathlib.Path({str(marker)!r}).touch()
""")
    previous = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        assert mutate(root).stdout == "The tests caught 1 of 1 mutants.\n"
    finally:
        signal.signal(signal.SIGINT, previous)
    assert not marker.exists()


def test_a_range_finds_its_mutants_in_code_that_has_changed_since(root):
    git(root, "commit", "--all", "--message=new")
    (root / "mnemolog/shop.py").write_text("def later(value):\n    return value or None\n" + NEW)

    listed = mutate(root, "HEAD~1..HEAD", "--list").stdout.splitlines()

    assert len(listed) == 12
    assert listed[0].startswith("mnemolog/shop.py:6 COLOURS: without")
    assert mutate(root, "--list").stdout == "mnemolog/shop.py:2 later: `value` is always false\n"


@pytest.mark.parametrize("arguments", [["absent..HEAD"], ["--paths", "absent"], ["--tests", "absent"]])
def test_a_mistyped_argument_is_named(root, arguments):
    result = mutate(root, *arguments)
    assert result.returncode == 2
    assert "absent" in result.stderr


def test_a_seed_fixes_the_sample():
    found = list_mutants("shop.py", NEW.encode())
    assert set(draw_sample(found, 5, 1)) == set(draw_sample(found[::-1], 5, 1)) != set(draw_sample(found, 5, 2))


def test_real_code_compiles_with_all_of_its_mutants():
    for path in (Path(mutants.__file__).parents[2] / "mnemolog/domain/aggregates").glob("s*.py"):
        found = list_mutants(path.name, path.read_bytes())
        planted = plant_mutants(path.name, path.read_bytes(), {mutant: number for number, mutant in enumerate(found)})
        assert compile(planted, path.name, "exec")
