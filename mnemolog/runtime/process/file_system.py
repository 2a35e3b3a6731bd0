"""Detect network file systems, on which SQLite's write-ahead log does not work."""

from __future__ import annotations

import os
from pathlib import Path

_MOUNTS = Path("/proc/self/mountinfo")
_NETWORKED = frozenset(
    [
        "afs",
        "beegfs",
        "ceph",
        "cifs",
        "fuse.ceph-fuse",
        "fuse.gcsfuse",
        "fuse.glusterfs",
        "fuse.juicefs",
        "fuse.rclone",
        "fuse.s3fs",
        "fuse.sshfs",
        "gcsfuse",
        "glusterfs",
        "lustre",
        "nfs",
        "nfs4",
        "smb3",
        "smbfs",
    ]
)


def detect_network_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the type of the network file system that a path is on; empty if it is local or unknown."""
    device = path.stat().st_dev
    if not hasattr(os, "major"):
        return ""
    try:
        lines = mounts.read_text("utf-8", "replace").splitlines()
    except OSError:
        return ""
    for line in lines:
        before, _, after = line.partition(" - ")
        if before.split(" ")[2:3] == [f"{os.major(device)}:{os.minor(device)}"]:
            kind = after.split(" ")[0]
            return kind if kind in _NETWORKED else ""
    return ""
