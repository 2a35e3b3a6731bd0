"""Identify a folder's project, and record whether the user has turned memory off for it.

This is used by both the coding agent hooks and the transcript importer.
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
    """Return the root of the Git work tree that contains a folder, or the folder itself if there is none.

    A repository at the home folder is ignored, because it usually holds dotfiles rather than one large project.
    """
    folder = Path(os.path.realpath(folder))
    home = Path(os.path.realpath(os.path.expanduser("~")))  # noqa: PTH111 -- does not raise if there is no home folder
    for candidate in (folder, *folder.parents):
        if candidate == home:
            break
        if os.path.exists(candidate / ".git"):  # noqa: PTH110 -- does not raise for another user's folder
            return candidate
    return folder


def find_project(folder: Path) -> Path:
    """Return the folder that all work trees of a project share: the main work tree, or the bare repository."""
    root = find_work_tree(folder)
    try:
        # In a linked work tree, `.git` is a file that points to a folder whose `commondir` gives the repository. In the
        # main work tree, `.git` is a folder, so the read fails.
        git_folder = root / os.fsdecode((root / ".git").read_bytes()).removeprefix("gitdir:").strip()
        common_folder = (git_folder / os.fsdecode((git_folder / "commondir").read_bytes()).strip()).resolve()
    except (OSError, ValueError):
        return root
    return common_folder.parent if common_folder.name == ".git" else common_folder


def name_project(folder: Path) -> str:
    """Return the agent name for the project that contains a folder."""
    return name_agent(find_project(folder))


def name_agent(project: PurePath) -> str:
    """Return a project's agent name, built from its name and a hash of its path. The path need not exist."""
    name = "".join(filter(str.isprintable, project.name.removesuffix(".git")))[:_NAME_CHARACTERS]
    return f"{PROJECT_PREFIX}{name}-{_hash_path(project)[:8]}"


def find_switched_off(folder: Path) -> Path | None:
    """Return the project or parent folder for which memory is turned off, if any."""
    try:
        switches = _locate_switches()
    except ModuleNotFoundError:  # Hooks can't be in use if no extras are installed.
        return None
    if not switches.is_dir():
        return None
    project, folder = find_project(folder), Path(os.path.realpath(folder))
    candidates = (project, *project.parents, folder, *folder.parents)
    return next((candidate for candidate in candidates if (switches / _hash_path(candidate)).exists()), None)


def switch_off(project: Path) -> None:
    """Turn memory off for a project, without writing anything inside it. Raises OSError."""
    make_private_folder(_locate_switches())
    (_locate_switches() / _hash_path(project)).write_bytes(os.fsencode(project) + b"\n")


def switch_on(project: Path) -> None:
    """Undo `switch_off`. Raises OSError."""
    (_locate_switches() / _hash_path(project)).unlink(missing_ok=True)


def _locate_switches() -> Path:
    """Return the folder that holds a marker file for each disabled project, named by the hash of its path."""
    return locate_user_folder("config") / "hooks-off"


def _hash_path(path: PurePath) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()
