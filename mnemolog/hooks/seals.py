"""Distinguish rules that the user typed from pinned memories that another writer added or changed.

Any writer can set arbitrary metadata, so each rule has a *seal*: a MAC of its project and text, using a key that only
this user on this machine can read.
"""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path

from mnemolog.files import fsync_path, make_private_folder
from mnemolog.settings.user_folders import locate_user_folder

_KEY_BYTES = 32


def make_seal(agent: str, text: str) -> str | None:
    """Return the seal of a text, or None if no key can be read or written."""
    path = locate_user_folder("state") / "rules.key"
    with suppress(OSError):
        if not path.exists():
            _write_key(path)
    with suppress(OSError):
        if len(key := path.read_bytes().strip()) == 2 * _KEY_BYTES:
            return hashlib.blake2b(json.dumps([agent, text]).encode(), key=key, digest_size=16).hexdigest()
    return None


def _write_key(path: Path) -> None:
    """Create the key file. A hard link is atomic and never overwrites, so concurrent hooks get the same key."""
    make_private_folder(path.parent)
    draft = path.with_suffix(f".{os.getpid()}")
    try:
        draft.touch(0o600)
        draft.write_text(os.urandom(_KEY_BYTES).hex())
        fsync_path(draft)  # Otherwise a power cut could leave an empty key file, which is never replaced.
        os.link(draft, path)
    finally:
        draft.unlink(missing_ok=True)
