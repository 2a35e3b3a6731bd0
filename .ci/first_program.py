"""Run the README's first program twice with the installed package, in an empty folder."""  # noqa: INP001 -- a script

import re
import subprocess
import sys
import tempfile
from pathlib import Path

readme = (Path(__file__).parents[1] / "README.md").read_text("utf-8")
program = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[0]
with tempfile.TemporaryDirectory() as folder:
    for _ in range(2):
        output = subprocess.check_output([sys.executable, "-c", program], cwd=folder, text=True)  # noqa: S603 -- our own
        sys.stdout.write(output)
        if "My daughter is called Mia." not in output:
            sys.exit("The program has not found what it has stored.")
