"""A reader who types a page's commands, and compares what they print with what the page shows."""

import io
import os
import re
import shlex
import subprocess
import tempfile
from contextlib import redirect_stdout
from dataclasses import dataclass, replace
from pathlib import Path

from mnemolog.cli.main import main
from tests.support.examples import join_lines, matches, run_program

_DOCS = Path(__file__).parents[3] / "docs"
_BLOCK = re.compile(r"^```(?!text)(\w+)\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
_SESSION = re.compile(r"\$ ((?:[^\n]*\\\n)*[^\n]*\n)(.*)", re.DOTALL)
_PLAIN_COMMAND = re.compile(r"(\w+=\S+ )*mnemolog [^|>&]*")


@dataclass(frozen=True)
class Block:
    """A block of code, with the output that its page shows, if any."""

    language: str
    code: str
    shown: str | None

    def is_shown(self, printed):
        return self.shown is None or bool(matches(self.shown.strip(), printed.strip()))


class Page:
    """The blocks of a page, or of its part between two headings. Leaving `with` fails if one was never taken."""

    def __init__(self, name, start="", end=None):
        text = (_DOCS / name).read_text("utf-8")
        part = text[text.index(start) : text.index(end) if end else None]
        self._left = [
            Block("sh", *_SESSION.fullmatch(code).groups()) if language == "console" else Block(language, code, shown)
            for language, code, shown in (found.groups() for found in _BLOCK.finditer(part))
        ]

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        assert error or not self._left, f"no test runs {self._left}"

    def take(self, text, values=None):
        """Return the first block that has this text and was not taken yet, with a test's values for the page's."""
        block = next(block for block in self._left if text in block.code)
        self._left.remove(block)

        for printed, real in (values or {}).items():
            assert printed in block.code
            shown = block.shown and block.shown.replace(printed, real)
            block = replace(block, code=block.code.replace(printed, real), shown=shown)
        return block


class Terminal:
    """Runs blocks with this process' variables. Leaving `with` stops what was started in the background."""

    def __init__(self, patch):
        self._patch = patch
        self._started = []
        self._names = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._started:
            process.terminate()
        for process in self._started:
            process.wait()

    def run(self, block, **names):
        """Run a block, which must print what its page shows; return the output. Programs share their variables."""
        if block.language == "python":
            with redirect_stdout(io.StringIO()) as output:
                self._names = run_program(block.code, **self._names | names)
            printed = output.getvalue()
        else:
            printed = self.type(block.code)

        assert block.is_shown(printed), f"{block.code}\nprints:\n{printed}"
        return printed

    def get_variable(self, name):
        """Return a variable of the programs that have run."""
        return self._names[name]

    def type(self, script):
        """Run the lines of a script, which must all succeed; return their output."""
        if "mnemolog " not in script:
            return self._run_in_shell(script)  # whole, as a quotation may span lines

        printed = ""
        for line in join_lines(script):
            if line.endswith(" &"):
                self.start(line.removesuffix(" &"))
            elif _PLAIN_COMMAND.fullmatch(line):
                code, output = self.attempt(line)
                assert code == 0, f"{line}\nprints:\n{output}"
                printed += output
            else:
                printed += self._run_in_shell(line)
        return printed

    def attempt(self, line):
        """Return the exit code and the output of a `mnemolog` command.

        It runs in this process, because a new one would spend most of its time on imports.
        """
        words = [os.path.expandvars(word) for word in shlex.split(line, comments=True)]
        with self._patch.context() as patch, redirect_stdout(io.StringIO()) as output:
            while words[0] != "mnemolog":
                patch.setenv(*words.pop(0).split("=", 1))
            code = main(words[1:])
        return code, output.getvalue()

    def start(self, script):
        """Start a command that keeps running, as in another terminal."""
        (line,) = join_lines(script)
        self._started.append(subprocess.Popen(["/bin/sh", "-c", f"exec env {line}"], stdout=subprocess.DEVNULL))
        return self._started[-1]

    def paste(self, printed):
        """Set the variables that a command has printed."""
        for name, value in re.findall(r"(MNEMOLOG_\w+)=(\S+)", printed):
            self._patch.setenv(name, value)

    def _run_in_shell(self, script):
        """Run a script in a shell, and keep the settings that it exports."""
        with tempfile.NamedTemporaryFile("r") as variables:
            printed = subprocess.check_output(["/bin/sh", "-ec", f"{script}\nenv > {variables.name}"], text=True)
            self.paste(variables.read())
        return printed
