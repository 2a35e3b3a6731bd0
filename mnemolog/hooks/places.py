"""Where hooks keep their memory, and under which name."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

from mnemolog.domain.coding_agents import PROJECT_PREFIX

_NAME_CHARACTERS = 60


def locate_memory(data: str | None, url: str | None) -> Path | str:
    """Return a folder, or the URL of a server."""
    if data:
        return Path(data).expanduser().resolve()
    return url or os.environ.get("MNEMOLOG_URL") or locate_folder()


def locate_folder() -> Path:
    """Return the default folder. A relative MNEMOLOG_DATA is ignored, because it would lead into each project."""
    if (configured_folder := Path(os.environ.get("MNEMOLOG_DATA", "")).expanduser()).is_absolute():
        return configured_folder.resolve()
    from platformdirs import user_data_path

    return (user_data_path("mnemolog", appauthor=False) / "memory").resolve()


def find_project_root(folder: Path) -> Path:
    """Return the top of the Git work tree in which a folder is, or else the folder."""
    folder = folder.resolve()
    return next((parent for parent in (folder, *folder.parents) if (parent / ".git").exists()), folder)


def name_project(folder: Path) -> str:
    """Return the agent of a project: its name, and a digest of its path, which all its work trees share."""
    project = _find_repository(find_project_root(folder))
    name = "".join(filter(str.isprintable, project.name.removesuffix(".git")))[:_NAME_CHARACTERS]
    return f"{PROJECT_PREFIX}{name}-{hashlib.sha256(os.fsencode(project)).hexdigest()[:8]}"


def _find_repository(root: Path) -> Path:
    """Return the main work tree or the bare repository of a linked work tree, or else `root`."""
    try:
        git_folder = root / os.fsdecode((root / ".git").read_bytes()).removeprefix("gitdir:").strip()
        common_folder = (git_folder / os.fsdecode((git_folder / "commondir").read_bytes()).strip()).resolve()
    except (OSError, ValueError):
        return root
    return common_folder.parent if common_folder.name == ".git" else common_folder
