"""`mnemolog hooks rules`: list the rules of this project, or drop one."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from mnemolog.cli.terminal.options import add_epilog
from mnemolog.domain.values.errors import MnemologError, Unavailable
from mnemolog.hooks.caller import Caller
from mnemolog.hooks.command import TIMEOUT_SECONDS, add_hook_options, parse_hook_options
from mnemolog.hooks.installation import CODING_AGENTS, read_hook_arguments
from mnemolog.hooks.places import locate_memory, read_token
from mnemolog.hooks.rules import Rules
from mnemolog.settings.projects import name_project
from mnemolog.settings.settings import Settings

_DEFAULT_TIMEOUT_SECONDS = 6 * TIMEOUT_SECONDS
_MEMORY_OPTIONS = ("data", "to", "token_file", "tenant", "user", "agent")
_EPILOG = """\
`--data` and `--to` default to the values that the installed hooks use.

Adding and removing rules. Start a prompt with `remember:` to save the rest as
a rule, which is a pinned memory. A list creates one rule per item. Start a
prompt with `forget:` to retire the rule that contains the given words, in any
order. If no current or former rule contains those words, the prompt is treated
as an ordinary message. Prompts that manage rules are excluded from recall and
learning. An ordinary answer that quotes a rule can still be recalled. Erasing
the user `local` erases the rules of all projects.

Rules can use the entire token budget. Rules that do not fit are sent with
later prompts, and you are warned if a single rule exceeds the budget.

Rules and data. The agent receives your rules in a `<user_rules>` block.
Everything else is marked as data in a `<recalled>` block, including edited
rules and memories pinned through `mnemolog add` or MCP. Rules are
authenticated with the key file `mnemolog/rules.key` in your user state
directory. To use your rules on another machine, copy that file or enter them
again. Any program running under your account, including an agent with shell
access, can read the key or call the hook.

Subagents receive rules and other pinned memories when they start. A new rule
only applies to subagents that start in a later turn. The hooks do not run
searches on behalf of subagents, or store their messages. Codex does not run
hooks for internal agents such as its reviewer, so put their rules in
`AGENTS.md`.
"""


def add_rules(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog hooks rules`, which select a memory the same way as the hooks do."""
    parser.add_argument("--drop", metavar="WORDS", help="drop the one rule that contains these words")
    add_hook_options(parser)
    add_epilog(parser, _EPILOG)
    parser.set_defaults(run=_run)


def _run(_: Settings, options: argparse.Namespace) -> int:
    """Print the project's rules, or drop the rule that `--drop` names. Raises MnemologError if none was dropped."""
    if not options.data and not options.to:
        _adopt_installed_options(options)
    memory = locate_memory(options.data, options.to)
    if isinstance(memory, Path) and not (memory / "mnemolog.db").exists():
        message = f"there is no memory in {memory}: no hook has run yet, or the hooks use a different --data or --to"
        raise Unavailable(message)

    user = options.user or ("local" if isinstance(memory, Path) else None)
    deadline = time.monotonic() + (options.timeout or _DEFAULT_TIMEOUT_SECONDS)
    with closing(Caller(memory, options.tenant, deadline, read_token(options.token_file, memory))) as caller:
        rules = Rules(caller, user, options.agent or name_project(Path.cwd()))
        if options.drop is None:
            news = rules.describe()
        elif (result := rules.drop(options.drop)).is_dropped:
            news = result.news
        else:
            raise MnemologError(result.news)
    sys.stdout.write(f"{news[0].upper()}{news[1:]}\n")
    return 0


def _adopt_installed_options(options: argparse.Namespace) -> None:
    """Fill in missing options from the installed hooks. Raises MnemologError if they use different stores."""
    path_by_values = {values: path for path, values in _list_installed()}
    if len(path_by_values) > 1:
        files = " and ".join(map(str, path_by_values.values()))
        message = f"the hooks in {files} use different memories: choose one with --data or --to"
        raise MnemologError(message)

    # Use the installed values, if any, for options that weren't given on the command line.
    for values in path_by_values:
        for name, value in zip(_MEMORY_OPTIONS, values, strict=True):
            setattr(options, name, getattr(options, name) or value)


def _list_installed() -> Iterator[tuple[Path, tuple[str | None, ...]]]:
    """Yield the settings files with hooks that apply in this folder, and the options that each one uses.

    Raises MnemologError if a project's hooks specify a server.
    """
    for agent in CODING_AGENTS.values():
        user_path = agent.locate_user_settings()
        for path in (user_path, agent.locate_project_settings(Path.cwd())):
            if (arguments := read_hook_arguments(path, agent.choose_shell())) is None:
                continue
            parse_hook_options(arguments, installed := argparse.Namespace())
            # A project's settings may come from an untrusted repository, so don't let them choose where the user's
            # token is sent.
            if installed.to and path.resolve() != user_path.resolve():
                message = f"the hooks in {path} use a server: if you trust it, specify it with --to"
                raise MnemologError(message)
            yield path, tuple(getattr(installed, name) for name in _MEMORY_OPTIONS)
