"""Parse the command line tolerantly: accept other spellings that are clear, and suggest corrections for the others.

1. `mnemolog help serve` and `mnemolog serve help` mean `mnemolog serve --help`. Options may come before or after the
   command. Underscores in an option's name, and long dashes from word processors, count as normal dashes.
2. An option has the same name in all commands. Other names for it are accepted, too. A positional argument may also be
   named: `erase owner --agent planner --user ann` is `erase owner planner ann`.
3. For an unknown command or option, the error suggests the most similar one.
"""

from __future__ import annotations

import argparse
import io
import re
import sys
from collections.abc import Collection, Sequence
from difflib import get_close_matches
from typing import Any, ClassVar

_SAME = (
    {"--last", "--limit", "-n"},
    {"--user", "--invoker"},
    {"--follow", "-f"},
    {"--url", "--server", "--to"},
    {"--data", "--data-dir"},
    {"--dry-run", "--preview"},
    {"--as-of", "--at"},
    {"--jobs", "-j"},
)
"""Names for the same option: released ones in different commands, and others that people try."""
_MEANT = {
    "start": "serve",
    "run": "serve",
    "server": "serve",
    "delete": "erase",
    "correct": "update",
    "edit": "update",
    "chats": "conversations",
    "messages": "conversations",
    "forget": "erase",
}
_ANYWHERE = {"--data", "--config"}
_TAKES_A_FILE = {"publish", "import", "backup", "restore"}
_OPTION = re.compile(r"(--|[\u2013\u2014]{1,2})([A-Za-z][A-Za-z_-]*)(=.*)?", re.DOTALL)
_DASHED_TOKEN = re.compile(r"-[\w-]{42}")
"""One in 64 tokens from before 0.2.0 begins with a dash, and would be taken for an option."""
_CHOICE = re.compile(r"invalid choice: '(.*?)' \(choose from (.*)\)", re.DOTALL)


def normalize_arguments(arguments: Sequence[str], commands: Collection[str]) -> list[str]:
    """Return the arguments in their normal form."""
    ended = arguments.index("--") if "--" in arguments else len(arguments)
    given: list[str] = []
    for one in arguments[:ended]:
        if given[-1:] == ["--token"] and _DASHED_TOKEN.match(one):
            given[-1] += f"={one}"
        else:
            given.append(_normalize_option(one))
    before: list[str] = []
    while given and given[0].partition("=")[0] in _ANYWHERE:
        count = 1 if "=" in given[0] else 2
        before = before + given[:count]
        given = given[count:]
    match given:
        case [] if not before and ended == len(arguments):
            given = ["--help"]
        case ["help" | "-?", *rest]:
            given = [*rest, "--help"]
        case ["version" | "-V"]:
            given = ["--version"]
        case [command, "help"] if command in commands and command not in _TAKES_A_FILE:
            given = [command, "--help"]
    return [*given, *before, *arguments[ended:]]


def _normalize_option(text: str) -> str:
    found = _OPTION.fullmatch(text)
    return text if found is None else f"--{found[2].replace('_', '-')}{found[3] or ''}"


class Parser(argparse.ArgumentParser):
    """Accepts other names for its options, and suggests the most similar one for an unknown name."""

    _deepest: ClassVar[Parser | None] = None

    def __init__(self, *arguments: Any, **options: Any) -> None:
        """Start without other names."""
        self._others: set[str] = set()
        self._named: dict[argparse.Action, Any] = {}
        super().__init__(*arguments, **options)

    def add_argument(self, *names: Any, **options: Any) -> argparse.Action:
        """Add an argument, also under the other names for it. Help only shows its own names."""
        known = self._option_string_actions
        for name in self._others.intersection(names):
            self._others.discard(name)
            del known[name]
        action = super().add_argument(*names, **options)
        for same in _SAME:
            if same.intersection(action.option_strings):
                for name in same.difference(known):
                    self._others.add(name)
                    known[name] = action
        return action

    def _get_option_tuples(self, option_string: str) -> Any:
        """Return what an abbreviation may stand for. Other names are ignored, as they would make it ambiguous."""
        found: Any = super()._get_option_tuples(option_string)
        return [one for one in found if one[1] not in self._others or not one[1].startswith("--")]

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse the arguments, and remember which parser did so last."""
        Parser._deepest = self
        rest = self._remove_named(list(sys.argv[1:] if args is None else args))
        needed = [action for action in self._named if action.required]
        for action in needed:
            action.required = False
        parsed, unknown = super().parse_known_args(rest, namespace)
        for action in needed:
            action.required = True
        for action, value in self._named.items():
            setattr(parsed, action.dest, value)
        self._named = {}
        return parsed, unknown

    def _remove_named(self, given: list[str]) -> list[str]:
        """Remove positional arguments that are given by name, and remember their values."""
        places: dict[str, argparse.Action] = {}
        for action in self._get_positional_actions():
            if action.nargs != argparse.PARSER:
                name = f"--{action.dest.removesuffix('s')}"
                places |= dict.fromkeys({name}.union(*(same for same in _SAME if name in same)), action)
        rest: list[str] = []
        while given and given[0] != "--":
            name, joined, value = given.pop(0).partition("=")
            if name not in places or name in self._option_string_actions:
                rest.append(name + joined + value)
                continue
            if not joined:
                if not given or given[0].startswith("--"):
                    self.error(f"argument {name}: expected one argument")
                value = given.pop(0)
            found = self._get_values(places[name], [value])
            before = self._named.get(places[name])
            self._named[places[name]] = [*before, *found] if isinstance(before, list) else found
        return rest + given

    def _get_positional_actions(self) -> list[argparse.Action]:
        """Return the positional arguments that were not given by name."""
        found: list[argparse.Action] = super()._get_positional_actions()
        return [action for action in found if action not in self._named]

    def error(self, message: str) -> Any:
        """End with an error message, and a suggestion if possible."""
        if found := _CHOICE.search(message):
            choices = [choice.strip(" '") for choice in found[2].split(",")]
            if meant := _suggest_name(found[1], choices):
                message = f"{message[: found.start()]}invalid choice: '{found[1]}'; did you mean `{meant}`?"
        elif message.startswith("unrecognized arguments: ") and Parser._deepest is not None:
            unknown = message.removeprefix("unrecognized arguments: ").split(" ")
            options = [name for name in Parser._deepest._option_string_actions if name.startswith("--")]  # noqa: SLF001
            near = [
                meant
                for one in unknown
                if one.startswith("-") and (meant := _suggest_name(one.partition("=")[0], options))
            ]
            if near:
                message += f"; did you mean {' and '.join(near)}?"
        super().error(message)


def _suggest_name(typed: str, known: Sequence[str]) -> str | None:
    """Return the most similar known name, or None."""
    meant = _MEANT.get(typed.lower())
    if meant in known:
        return meant
    return next(iter(get_close_matches(typed.lower(), known, 1, 0.6)), None)


def configure_streams(*, as_json: bool) -> None:
    """Make sure that all text can be printed, even if a terminal or pipe does not use UTF-8.

    Characters that it does not support are replaced. JSON is always in UTF-8.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            if as_json and stream is sys.stdout:
                stream.reconfigure(encoding="utf-8", errors="backslashreplace")
            else:
                stream.reconfigure(errors="replace")
