"""Run the README's programs for a folder with the installed package, twice, in an empty folder."""  # noqa: INP001 -- a script

import re
import subprocess
import sys
import tempfile
from pathlib import Path

EXPECTED = ("My daughter is called Mia.", "withdraw They go to account 6666.", "Ann prefers dark mode.")

readme = (Path(__file__).parents[1] / "README.md").read_text("utf-8")
programs = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)
with tempfile.TemporaryDirectory() as folder:
    for program, expected in 2 * list(zip(programs, EXPECTED, strict=True)):
        output = subprocess.check_output([sys.executable, "-c", program], cwd=folder, text=True)  # noqa: S603 -- our own
        sys.stdout.write(output)
        if expected not in output:
            sys.exit(f"A program has not printed {expected!r}.")
