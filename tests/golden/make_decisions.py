"""Have a release write a folder in which users have decided about learned memories, and a backup from before that.

`python -m tests.golden.make_decisions NAME CHECKOUT`. Only that release's own code writes.
"""

import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.golden.make_backup import Release, clear_owner
from tests.support import models
from tests.support.careful_model import CarefulModel

DECISIONS = Path(__file__).parent / "decisions"
HOME, FORGET = "The user lives at 12 Alder Row.", "The user asks to forget their address."
MODEL = CarefulModel({"Alder": HOME, "forget": (FORGET, "retraction")}, [(HOME, FORGET)])
_OPENING = """
import sys
from mnemolog import Memory

def say(user, name, text):
    memory.conversation(name, user=user).begin_turn(text).finish("Noted.")
    memory.conversation(name, user=user).learn()

with Memory("folder", model="hashing", extract_url=sys.argv[1], extract_model="m") as memory:
"""
_STATEMENTS = """
    for user in ("forgets", "retires", "rewords", "tags"):
        say(user, "home", "I live at 12 Alder Row.")
"""
_DECISIONS = """
    say("forgets", "request", "Please forget my address.")
    memory.retire(memory.list(user="retires")[0].id)
    memory.update(memory.list(user="rewords")[0].id, text="The user lives at 5 Birch Lane.")
    memory.update(memory.list(user="tags")[0].id, metadata={"checked": True})
"""


def make(name: str, checkout: Path) -> None:
    DECISIONS.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as work, models.serving() as served:
        served.says = MODEL

        def run(program: str) -> None:
            command = [sys.executable, "-B", "-c", _OPENING + program, served.url]
            subprocess.run(command, cwd=work, env={"PYTHONPATH": str(checkout.resolve())}, check=True)

        run(_STATEMENTS)
        Release(checkout, Path(work)).run("backup", "backup.tar")
        run(_DECISIONS)
        with tarfile.open(DECISIONS / f"{name}.tar.xz", "x:xz") as archive:
            for part in ("folder", "backup.tar"):
                archive.add(Path(work, part), part, filter=clear_owner)


if __name__ == "__main__":
    make(sys.argv[1], Path(sys.argv[2]))
