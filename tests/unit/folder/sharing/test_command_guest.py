"""How the CLI reads a person's export from a folder's holder."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.unit

# A new process reads its own peak, because `tracemalloc` does not see what pydantic allocates in Rust.
PROGRAM = """
import asyncio, re, sys
from pathlib import Path
from mnemolog.folder.sharing import command_guest
from mnemolog.folder.sharing.protocol import HolderReply
from mnemolog.service.services import find_signature
from mnemolog.settings.settings import Settings

export = Path(sys.argv[1])
body = export.read_bytes()

class Lease:
    def __init__(self, *_): pass
    async def asend(self, call): return HolderReply(200, body)

def read_peak():
    return int(re.search(r"VmHWM:\\s+(\\d+) kB", Path("/proc/self/status").read_text())[1]) * 1024

command_guest.FolderLease = Lease
guest = command_guest.CommandGuest(Settings(data=export.parent))
model = find_signature("people.export").result
model.model_rebuild()
before = read_peak()
# `asyncio.run` would format the whole result when it restores the handler of SIGINT.
copy = asyncio.new_event_loop().run_until_complete(guest.call("acme", "people.export", {"user": "ann"}))
print(read_peak() - before)
assert repr(copy.model_dump()) == repr(model.model_validate_json(body).model_dump())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="the peak is read from /proc")
def test_a_persons_export_is_parsed_without_a_second_copy_of_its_rows(tmp_path: Path) -> None:
    messages = [
        {"id": f"{n:036}", "agent": "coach", "role": "user", "number": n, "content": f"{n} {'likes tea ' * 20}"}
        for n in range(30_000)
    ]
    memory = {"content": "thé 🍵\n", "metadata": {"numbers": [1, 1.0, -0.0, 0.1, 1e22, 2**70], "none": None}}
    lists = {"memories": [memory], "messages": messages, "spaces": [], "sessions": [], "credentials": []}
    document = {"user": "ann", **lists, "searches": [], "hold": {"reason": None}}
    export = tmp_path / "export.json"
    export.write_text(json.dumps(document))

    growth = subprocess.check_output([sys.executable, "-c", PROGRAM, str(export)], text=True)

    assert int(growth) / export.stat().st_size < 3.3
