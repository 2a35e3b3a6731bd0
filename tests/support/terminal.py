"""Run the commands on a documentation page, and compare their output with the documented output."""

import io
import os
import re
import shlex
import subprocess
import tempfile
from contextlib import redirect_stdout
from dataclasses import dataclass, replace
from pathlib import Path

from mnemolog.audit import verifier
from mnemolog.cli.main import main
from tests.support.examples import fill_in, join_lines, matches, run_program

_DOCS = Path(__file__).parents[2] / "docs"
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
_SESSION = re.compile(r"^\$ ((?:.*\\\n)*.*\n)((?:(?!\$ ).*\n)*)", re.MULTILINE)
_PRINTED_COMMENT = re.compile(r"print\(.*\)  # (.*\n)")
_PLAIN_COMMAND = re.compile(r"(\w+=\S+ )*mnemolog(-verify)? [^|>&(]*")
_ASSIGNMENT = re.compile(r"(\w+)=\$\((mnemolog .*)\)")
_PROGRAMS = {"mnemolog": main, "mnemolog-verify": verifier.main}


@dataclass(frozen=True)
class Block:
    """A code block, with its documented output, if any."""

    language: str
    code: str
    shown: str | None

    def is_shown(self, printed):
        """Return whether the output matches the page, ignoring a trailing newline, which `curl` omits."""
        return self.shown is None or bool(matches(self.shown.removesuffix("\n"), printed.removesuffix("\n")))


def split_session(session):
    """Return a block for each command after a `$`, with the lines below it as its output."""
    return [Block("sh", command, output) for command, output in _SESSION.findall(session)]


def read_blocks(text, left_out=None):
    """Return the code blocks in a text, except those that match `left_out`."""
    blocks = []
    for language, code, shown in (found.groups() for found in BLOCK.finditer(text)):
        if language in {"", "text"} or (left_out and left_out.search(code)):
            continue
        if language == "console":
            blocks += split_session(code)
        else:
            blocks.append(Block(language, code, shown or "".join(_PRINTED_COMMENT.findall(code)) or None))
    return blocks


class Page:
    """The code blocks of a page, or of a section of it. On exit, the context fails if any block was not used."""

    def __init__(self, name, start="", end=None):
        text = (_DOCS / name).read_text("utf-8")
        self._left = read_blocks(text[text.index(start) : text.index(end) if end else None])

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        assert error or not self._left, f"no test runs {self._left}"

    def take(self, text, values=None):
        """Return the first unused block that contains this text, with the test's values substituted."""
        block = next(block for block in self._left if text in block.code)
        self._left.remove(block)

        for printed, real in (values or {}).items():
            shown = block.shown and block.shown.replace(printed, real)
            block = replace(block, code=fill_in(block.code, {printed: real}), shown=shown)
        return block

    def take_all(self, values=None):
        """Yield the remaining blocks in order, with any applicable test values substituted."""
        for block in list(self._left):
            needed = {printed: real for printed, real in (values or {}).items() if printed in block.code}
            yield self.take(block.code, needed)


class Terminal:
    """Runs code blocks in this process's environment, and stops any background processes on exit."""

    def __init__(self, patch):
        self._patch = patch
        self._started = []
        self.variables = {}
        """The variables shared by the programs that have run."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._started:
            process.terminate()
        for process in self._started:
            process.wait()

    def run(self, block, **names):
        """Run a block, check its output against the page, and return the output. Programs share their variables."""
        if block.language == "python":
            with redirect_stdout(io.StringIO()) as output:
                self.variables = run_program(block.code, **self.variables | names)
            printed = output.getvalue()
        else:
            printed = self.type(block.code)

        assert block.is_shown(printed), f"{block.code}\nprints:\n{printed}"
        return printed

    def type(self, script):
        """Run the lines of a script, which must all succeed; return their output."""
        if not re.search(r"mnemolog(-verify)? ", script):
            return self._run_in_shell(script)  # as one script, because a quoted string may span lines

        printed = ""
        for line in join_lines(script):
            if line.endswith(" &"):
                self.start(line.removesuffix(" &"))
            elif assignment := _ASSIGNMENT.fullmatch(line):
                self._patch.setenv(assignment[1], self.type(assignment[2]).strip())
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
            while words[0] not in _PROGRAMS:
                patch.setenv(*words.pop(0).split("=", 1))
            if words[-2] == "<":
                patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(Path(words[-1]).read_bytes())))
                del words[-2:]
            code = _PROGRAMS[words[0]](words[1:])
        return code, output.getvalue()

    def start(self, script):
        """Start a command that keeps running, as in another terminal."""
        (line,) = join_lines(script)
        self._started.append(subprocess.Popen(["/bin/sh", "-c", f"exec env {line}"], stdout=subprocess.DEVNULL))
        return self._started[-1]

    def paste(self, printed):
        """Export the variables that a command printed."""
        for name, value in re.findall(r"(MNEMOLOG_\w+)=(\S+)", printed):
            self._patch.setenv(name, value)

    def _run_in_shell(self, script):
        """Run a script in a shell, and keep the settings that it exports."""
        with tempfile.NamedTemporaryFile("r") as variables:
            printed = subprocess.check_output(["/bin/sh", "-ec", f"{script}\nenv > {variables.name}"], text=True)
            self.paste(variables.read())
        return printed
