"""Opening a folder does not change the program's garbage collector settings."""

import gc
import os
import subprocess
import sys

import pytest

from mnemolog.process.collector import pause_collector

pytestmark = pytest.mark.unit
PROGRAM = """
import gc, sys
from mnemolog import Memory

def describe():
    return gc.isenabled(), gc.get_threshold(), gc.get_freeze_count() > 0

{}
before = describe()
with Memory(":memory:", model="hashing") as memory:
    memory.add("Likes tea.", user="ann")
    assert describe() == before
assert describe() == before
assert "mnemolog.service.learning.use_cases" not in sys.modules
"""


@pytest.mark.parametrize("setup", ["", "gc.disable()", "gc.freeze(); gc.set_threshold(900, 5, 5)"])
def test_opening_a_folder_preserves_the_garbage_collector_settings(setup):
    subprocess.run([sys.executable, "-c", PROGRAM.format(setup)], check=True)


@pytest.mark.parametrize("error", [ImportError, KeyboardInterrupt])
def test_a_failed_import_reenables_the_garbage_collector(error):
    def fail():
        with pause_collector():
            assert not gc.isenabled()
            raise error

    with pytest.raises(error):
        fail()
    assert gc.isenabled()


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_process_forked_during_a_gc_pause_has_its_collector_enabled():
    program = (
        "import gc, os\n"
        "from mnemolog.process.collector import pause_collector\n"
        "with pause_collector():\n"
        "    if not os.fork():\n"
        "        os._exit(not gc.isenabled())\n"
        "assert os.wait()[1] == 0\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
