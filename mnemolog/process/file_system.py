"""Detect file systems on which SQLite's write-ahead log does not work. Only Linux lists its mounts in a file."""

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
_HOST_SHARES = frozenset(
    [
        "9p",
        "drvfs",
        "fakeowner",
        "fuse.grpcfuse",
        "fuse.osxfs",
        "fuse.virtiofs",
        "fuse.vmhgfs-fuse",
        "prl_fs",
        "v9fs",
        "vboxsf",
        "virtiofs",
    ]
)
"""How Docker Desktop, Podman, WSL and other virtual machines mount a folder of their host."""


def detect_network_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the type of the network file system that a path is on; empty if it is local or unknown."""
    kind = _detect_type(path, mounts)
    return kind if kind in _NETWORKED else ""


def detect_host_share_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the type of the file system if a virtual machine gets it from its host; otherwise empty."""
    kind = _detect_type(path, mounts)
    return kind if kind in _HOST_SHARES else ""


def _detect_type(path: Path, mounts: Path) -> str:
    device = path.stat().st_dev
    if not hasattr(os, "major"):
        return ""
    try:
        lines = mounts.read_text("utf-8", "replace").splitlines()
    except OSError:
        return ""
    for line in lines:
        # In mountinfo, the third field is the device, and the type is the first field after the dash.
        mount_fields, _, file_system_fields = line.partition(" - ")
        if mount_fields.split(" ")[2:3] == [f"{os.major(device)}:{os.minor(device)}"]:
            return file_system_fields.split(" ")[0]
    return ""
