"""Run the README's embedded-mode examples twice against the installed package, in an empty folder."""  # noqa: INP001 -- a script

import re
import subprocess
import sys
import tempfile
from pathlib import Path

README = Path(__file__).parents[1] / "README.md"
EXPECTED = ("Lives in Oslo.", "I'm vegan.")


def list_programs() -> list[tuple[str, str]]:
    """Return the README's Python programs, each paired with the text that it is expected to print.

    Raises ValueError if the number of programs differs from the number of expected texts.
    """
    programs = re.findall(r"```python\n(.*?)```", README.read_text("utf-8"), re.DOTALL)
    return list(zip(programs, EXPECTED, strict=True))


def main() -> None:
    """Run the programs, and exit with a message if a text is missing."""
    with tempfile.TemporaryDirectory() as folder:
        for program, expected in 2 * list_programs():
            output = subprocess.check_output([sys.executable, "-c", program], cwd=folder, text=True)  # noqa: S603 -- our own
            sys.stdout.write(output)
            if expected not in output:
                sys.exit(f"A program has not printed {expected!r}.")


if __name__ == "__main__":
    main()
