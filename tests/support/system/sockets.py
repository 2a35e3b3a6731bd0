"""Find a process's connections to Kafka, according to the kernel."""

import os
from contextlib import suppress
from pathlib import Path

import pytest

needs_proc = pytest.mark.skipif(not Path("/proc/net/tcp").exists(), reason="needs Linux")


def list_connections(pid, servers):
    """Return the inodes of a process's sockets to the brokers."""
    ports = {int(server.rpartition(":")[2]) for server in servers.split(",")}
    files = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            files.add(os.readlink(descriptor))  # noqa: PTH115 -- The target is not a path.

    rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return {row[9] for row in rows if int(row[2].rpartition(":")[2], 16) in ports and f"socket:[{row[9]}]" in files}
