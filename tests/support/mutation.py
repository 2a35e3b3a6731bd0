"""Random mutation of test samples."""

from __future__ import annotations

import random

PIECES = [
    b'"',
    b"{",
    b"}",
    b"[",
    b"]",
    b",",
    b":",
    b"\\",
    b"\\u",
    b"\\ud800",
    b"null",
    b"-",
    b"1e999",
    b"\xff",
    b"\0",
    b"'",
]


def changed(raw: bytes, chance: random.Random) -> bytes:
    """Return a sample with random bytes deleted, duplicated, moved or inserted."""
    text = bytearray(raw)
    for _ in range(chance.randrange(1, 5)):
        at, end = sorted(chance.randrange(len(text) + 1) for _ in range(2))
        match chance.randrange(4):
            case 0:
                del text[at : at + chance.randrange(1, 9)]
            case 1:
                text[at:at] = chance.choice(PIECES)
            case 2:
                text[at:at] = text[at : min(end, at + 40)]
            case _:
                text[at : at + 1] = chance.randbytes(1)
    return bytes(text)
