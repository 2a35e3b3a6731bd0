"""Detect file systems that do not support SQLite's write-ahead log. Detection only works on Linux."""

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
"""The file system types that Docker Desktop, Podman, WSL and other virtual machines use for host folders."""


def detect_network_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the type of a path's network file system, or "" if it is local or unknown."""
    kind = _detect_type(path, mounts)
    return kind if kind in _NETWORKED else ""


def detect_host_share_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the file system type if a path is shared from a virtual machine's host, and otherwise ""."""
    kind = _detect_type(path, mounts)
    return kind if kind in _HOST_SHARES else ""


def detect_fuse_type(path: Path, mounts: Path = _MOUNTS) -> str:
    """Return the file system type if a path is on FUSE, and otherwise "".

    The type often hides what is behind it: Azure's blobfuse2 and Mountpoint for Amazon S3 both appear as `fuse`.
    """
    kind = _detect_type(path, mounts)
    return kind if kind.startswith("fuse") else ""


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
