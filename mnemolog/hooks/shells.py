"""Quote a hook's command for the shell that runs it, and recognize and parse such a command."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

SH, POWERSHELL = SHELLS = ("sh", "powershell")
_SINGLE_QUOTES = "'\u2018\u2019\u201a\u201b"
"""PowerShell treats all of these as single quotes."""
_WORD = r"""(?:'[^']*+'|"(?:\\"|[^"])*+"|\\.|[^\s'"&|;<>])++"""
_PROGRAM = r"""(?:.*[/\\]|['"])?mnemolog(?i:\.exe)?['"]?"""
_MODULE = ["-m", "mnemolog.runtime.cli", "hook"]


def join_words(words: Sequence[str], shell: str) -> str:
    """Return the command that runs a program with its arguments."""
    if shell == SH:
        return shlex.join(words)
    command = " ".join(map(_quote_for_powershell, words))
    # Without the call operator, PowerShell treats a quoted program as a string.
    return f"& {command}" if command.startswith("'") else command


def _quote_for_powershell(word: str) -> str:
    if re.fullmatch(r"[A-Za-z/-][\w/.:=-]*|\d+", word):
        return word
    return "'" + re.sub(f"[{_SINGLE_QUOTES}]", r"\g<0>\g<0>", word) + "'"


def read_arguments(command: str, shell: str) -> list[str]:
    """Return the arguments after `hook` in one of our commands. Raises ValueError."""
    if shell == SH:
        words = shlex.split(command)
    else:
        quoted_words = re.findall(r"(?:'[^']*')+|\"[^\"]*\"|\S+", command)
        words = [
            re.sub(f"([{_SINGLE_QUOTES}])\\1", r"\1", word[1:-1]) if word[0] in "'\"" else word for word in quoted_words
        ]
    return words[words.index("hook") + 1 :]


def is_own_command(command: str) -> bool:
    """Return whether a command runs only our hook. Commands that do anything else belong to the user."""
    command = command.strip().removeprefix("& ")
    if not re.fullmatch(rf"{_WORD}(?: +{_WORD})*+", command):
        return False
    program, *arguments = re.findall(_WORD, command)
    if re.fullmatch(_PROGRAM, program, re.DOTALL):
        return arguments[:1] == ["hook"]
    return arguments[: len(_MODULE)] == _MODULE or ["-P", *_MODULE] == arguments[: len(_MODULE) + 1]
