"""`mnemolog hook`, declared here for the help. The entry point runs this command without loading the CLI."""

from __future__ import annotations

import argparse

from mnemolog.hooks.command import add_hook_options, run_hook
from mnemolog.settings.settings import Settings

_OPTIONS = ("data", "to", "token_file", "tenant", "user", "agent", "budget", "timeout")


def add_hook(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog hook`."""
    add_hook_options(parser)
    parser.set_defaults(run=run)


def run(_: Settings, options: argparse.Namespace) -> int:
    """Answer the event on standard input, and end the process."""
    run_hook(list_arguments(options))


def list_arguments(options: argparse.Namespace) -> list[str]:
    """Return the arguments that give a hook these options."""
    values = {name.replace("_", "-"): str(getattr(options, name)) for name in _OPTIONS if getattr(options, name)}
    # argparse would take a separate value that begins with a dash for an option.
    pairs = ([f"--{name}={value}"] if value[0] == "-" else [f"--{name}", value] for name, value in values.items())
    return [word for pair in pairs for word in pair]
