"""Find the mutants that a range of commits has added, and plant them in a temporary copy of the working tree."""

# ruff: noqa: S603, S607 -- runs git

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from tools.mutants import probe
from tools.mutants.finding import Mutant, list_mutants, plant_mutants

SOURCES = ("mnemolog", "producers", "projections", "workers")
_TEMPLATE = "mnemolog/client/asynchronous.py"
"""Most tests use the synchronous client, which is generated from this file and is mutated in its place."""


def run_git(root: Path, *arguments: str) -> bytes:
    """Return git's output. Raises CalledProcessError."""
    return subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=True).stdout


def list_files(root: Path, *paths: str) -> list[str]:
    """Return the files of the working tree that git does not ignore."""
    names = _split(run_git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths))
    return [name for name in dict.fromkeys(names) if os.path.lexists(root / name)]


def parse_range(root: Path, commits: str) -> tuple[str, str]:
    """Return the commit before the changes, and the last commit, which is empty for the working tree."""
    start, _, end = commits.replace("...", "..").partition("..")
    return run_git(root, "merge-base", start or "HEAD", end or "HEAD").decode().strip(), end


def list_changed_files(root: Path, start: str, end: str, paths: Sequence[str]) -> list[str]:
    """Return the Python files under the paths that were changed, added or deleted."""
    changed = _split(
        run_git(root, "diff", "-z", "--name-only", "--no-renames", start, *filter(None, [end]), "--", *paths)
    )
    if not end:
        changed += _split(run_git(root, "ls-files", "-z", "--others", "--exclude-standard", "--", *paths))
    return [name for name in changed if name.endswith(".py")]


def find_new_mutants(root: Path, start: str, end: str, paths: Sequence[str]) -> list[Mutant]:
    """Return the working tree's mutants that exist at `end` but not at `start`.

    Comparing mutants instead of lines ignores reformatted code, and the old members of a list that has grown.
    """
    changed = [name for name in list_changed_files(root, start, end, paths) if name != _TEMPLATE]
    keys = {mutant.key for mutant in _read_mutants(root, end, changed)}
    keys -= {mutant.key for mutant in _read_mutants(root, start, changed)}
    return find_mutants(root, keys, paths)


def find_mutants(root: Path, keys: set[str], paths: Sequence[str]) -> list[Mutant]:
    """Return the working tree's mutants that have these keys."""
    names = {key.partition(" ")[0] for key in keys}
    files = [name for name in list_files(root, *paths) if Path(name).name in names and name != _TEMPLATE]
    return [mutant for mutant in _read_mutants(root, "", files) if mutant.key in keys]


def copy_tree(root: Path, copy: Path, mutants: Sequence[Mutant]) -> None:
    """Copy the working tree, and plant the mutants in the copy. A mutant's number is its place in the list."""
    for name in list_files(root):
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(root / name, copy / name, follow_symlinks=False)
    if (root / ".stack").exists() and not (copy / ".stack").exists():  # avoids downloading Kafka again
        (copy / ".stack").symlink_to(root / ".stack")
    shutil.copy(probe.__file__, copy / "mnemolog" / "_probe.py")

    numbers = {mutant: number for number, mutant in enumerate(mutants)}
    paths = {mutant.path for mutant in mutants}
    constants = {mutant.constant.encode() for mutant in mutants if mutant.constant[:1] not in {"", "_"}}
    for name in list_files(root, *SOURCES):
        if name.endswith(".py"):
            source = (copy / name).read_bytes()
            if name in paths or any(constant in source for constant in constants):
                (copy / name).write_text(plant_mutants(name, source, numbers), "utf-8")


def _read_mutants(root: Path, commit: str, files: Iterable[str]) -> list[Mutant]:
    """Return the mutants of those files that exist in a commit, or in the working tree if `commit` is empty."""
    existing = set(_split(run_git(root, "ls-tree", "-rz", "--name-only", commit)) if commit else list_files(root))
    return [
        mutant
        for name in files
        if name in existing
        for mutant in list_mutants(
            name, run_git(root, "show", f"{commit}:{name}") if commit else (root / name).read_bytes()
        )
    ]


def _split(output: bytes) -> list[str]:
    return output.decode().split("\0")[:-1]
