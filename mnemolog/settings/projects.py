"""Identify a folder's project, and store whether the person has switched memory off there.

The hooks of coding agents and the import of their transcripts both use this module.
"""

from __future__ import annotations

import hashlib
import os
from pathlib import Path, PurePath

from mnemolog.domain.chat.coding_agents import PROJECT_PREFIX
from mnemolog.files import make_private_folder
from mnemolog.settings.user_folders import locate_user_folder

_NAME_CHARACTERS = 60


def find_work_tree(folder: Path) -> Path:
    """Return the top of the Git work tree in which a folder is, or else the folder.

    A repository in the home folder itself is ignored: it holds dotfiles, and does not make everything below it one
    project.
    """
    folder = Path(os.path.realpath(folder))
    home = Path(os.path.realpath(os.path.expanduser("~")))  # noqa: PTH111 -- it does not raise without a home
    for candidate in (folder, *folder.parents):
        if candidate == home:
            break
        if os.path.exists(candidate / ".git"):  # noqa: PTH110 -- it does not raise for a folder of another user
            return candidate
    return folder


def find_project(folder: Path) -> Path:
    """Return the folder that all work trees of a project share: the main work tree, or the bare repository."""
    root = find_work_tree(folder)
    try:
        # In a linked work tree, `.git` is a file that names a folder, whose `commondir` leads to the repository. In the
        # main work tree it is a folder, so the read fails.
        git_folder = root / os.fsdecode((root / ".git").read_bytes()).removeprefix("gitdir:").strip()
        common_folder = (git_folder / os.fsdecode((git_folder / "commondir").read_bytes()).strip()).resolve()
    except (OSError, ValueError):
        return root
    return common_folder.parent if common_folder.name == ".git" else common_folder


def name_project(folder: Path) -> str:
    """Return the agent of the project in which a folder is."""
    return name_agent(find_project(folder))


def name_agent(project: PurePath) -> str:
    """Return the agent of a project, which need not be on this machine: its name, and a digest of its path."""
    name = "".join(filter(str.isprintable, project.name.removesuffix(".git")))[:_NAME_CHARACTERS]
    return f"{PROJECT_PREFIX}{name}-{_hash_path(project)[:8]}"


def find_switched_off(folder: Path) -> Path | None:
    """Return the folder's project, or a folder above, if the memory is switched off there."""
    try:
        switches = _locate_switches()
    except ModuleNotFoundError:  # An import into a server needs no extra, and without one there are no hooks.
        return None
    if not switches.is_dir():
        return None
    project, folder = find_project(folder), Path(os.path.realpath(folder))
    candidates = (project, *project.parents, folder, *folder.parents)
    return next((candidate for candidate in candidates if (switches / _hash_path(candidate)).exists()), None)


def switch_off(project: Path) -> None:
    """Switch the memory off in a project. Nothing is written into the project. Raises OSError."""
    make_private_folder(_locate_switches())
    (_locate_switches() / _hash_path(project)).write_bytes(os.fsencode(project) + b"\n")


def switch_on(project: Path) -> None:
    """Undo `switch_off`. Raises OSError."""
    (_locate_switches() / _hash_path(project)).unlink(missing_ok=True)


def _locate_switches() -> Path:
    """Return the folder with one file for each project that is switched off, named by the hash of its path."""
    return locate_user_folder("config") / "hooks-off"


def _hash_path(path: PurePath) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()
