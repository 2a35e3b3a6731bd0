"""`mnemolog hooks`: give Claude Code or Codex a memory, or take it away."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from mnemolog.cli.hook import list_arguments
from mnemolog.cli.terminal.options import add_subcommand, add_verbs
from mnemolog.domain.values.errors import Unavailable
from mnemolog.hooks.command import TIMEOUT_SECONDS, add_hook_options
from mnemolog.hooks.events import EVENTS
from mnemolog.hooks.installation import CODING_AGENTS, format_command, has_hooks, install_hooks, uninstall_hooks
from mnemolog.hooks.places import find_project_root, locate_folder, locate_memory, name_project
from mnemolog.settings.settings import BadConfiguration, Settings


def add_hooks(parser: argparse.ArgumentParser) -> None:
    """Add the commands of `mnemolog hooks`."""
    verbs = add_verbs(parser)
    install = add_subcommand(verbs, "install", "add the hooks to a coding agent's settings")
    uninstall = add_subcommand(verbs, "uninstall", "remove the hooks from them; the memory stays")
    for command, run in ((install, _install), (uninstall, _uninstall)):
        command.add_argument("program", choices=list(CODING_AGENTS), help="the coding agent")
        command.add_argument("--project", action="store_true", help="this project's settings instead of your user's")
        command.set_defaults(run=run)
    add_hook_options(install)
    add_subcommand(verbs, "agent", "print the agent of this project, for --agent").set_defaults(run=_print_agent)
    add_subcommand(verbs, "folder", "print the hooks' default folder, for --data").set_defaults(run=_print_folder)


def _install(_: Settings, options: argparse.Namespace) -> int:
    # The entry names the memory, so that no project's variables can send the prompts elsewhere.
    memory = locate_memory(options.data, options.to)
    if isinstance(memory, Path):
        options.data = memory
    else:
        options.to = _check_url(memory)
    command = format_command(list_arguments(options))
    with _open_settings(options) as path:
        has_changed = install_hooks(path, command, options.timeout or TIMEOUT_SECONDS)
    lines = [
        f"{path} {'now has' if has_changed else 'already has'} this hook for {', '.join(EVENTS)}:",
        f"  {command}",
        f"Prompts and answers are stored in {memory}.",
        CODING_AGENTS[options.program].next_step,
    ]
    sys.stdout.writelines(f"{line}\n" for line in lines)
    _warn_of_second_hook(options, path)
    return 0


def _warn_of_second_hook(options: argparse.Namespace, path: Path) -> None:
    """Say if the user's and the project's settings both have hooks, because the agent runs those of both."""
    other_path = CODING_AGENTS[options.program].locate_settings(
        None if options.project else find_project_root(Path.cwd())
    )
    if other_path.resolve() != path.resolve() and has_hooks(other_path):
        command = f"mnemolog hooks uninstall {options.program}{'' if options.project else ' --project'}"
        sys.stderr.write(
            f"mnemolog: {other_path} has hooks, too, so the agent may get each context twice;"
            f" `{command}` removes them\n"
        )


def _uninstall(_: Settings, options: argparse.Namespace) -> int:
    with _open_settings(options) as path:
        has_changed = uninstall_hooks(path)
    outcome = "no longer has mnemolog's hooks. The memory stays." if has_changed else "has no hooks of mnemolog."
    sys.stdout.write(f"{path} {outcome}\n")
    return 0


def _print_agent(*_: object) -> int:
    sys.stdout.write(f"{name_project(Path.cwd())}\n")
    return 0


def _print_folder(*_: object) -> int:
    sys.stdout.write(f"{locate_folder()}\n")
    return 0


def _check_url(url: str) -> str:
    from mnemolog.http_client import parse_server_url

    try:
        parse_server_url(url)
    except ValueError as error:
        raise BadConfiguration(str(error)) from None
    return url


@contextmanager
def _open_settings(options: argparse.Namespace) -> Iterator[Path]:
    """Provide the path of the agent's settings. Raises Unavailable for an error with that file."""
    path = CODING_AGENTS[options.program].locate_settings(find_project_root(Path.cwd()) if options.project else None)
    try:
        yield path
    except OSError as error:
        message = f"{path} is left as it is, because it cannot be read or written: {error.strerror}"
        raise Unavailable(message) from error
