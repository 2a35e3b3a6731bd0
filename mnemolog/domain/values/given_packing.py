"""Compress an answer's `given` list within a command, fact or row, for storage in a folder.

Twenty ids are as large as a typical answer, and a folder stores them three times. Other fields stay uncompressed, so
that anyone can grep the file to confirm an erasure. The packed form is part of the file format and must not change.
"""

from __future__ import annotations

import binascii
import re
import zlib

_FIELD = b'"given":'
_SENTINEL = b"\x01"
"""Marks a packed list. This byte is invalid in JSON, so it cannot be confused with a caller's text."""
_ENTRY = rb'\{"id":"[0-9a-f-]{36}","version":[0-9]+\}'
# Also match a literal marker byte, so that even input that is not JSON survives a round trip.
_PLAIN = re.compile(rb"%s(\[%s(?:,%s)++\]|%s)" % (_FIELD, _ENTRY, _ENTRY, _SENTINEL))
_PACKED = re.compile(rb"%s%s([A-Za-z0-9+/=]*+);" % (_FIELD, _SENTINEL))
_DICTIONARY = b'","version":2},{"id":"","version":1}][{"id":"01","version":1},{"id":"01'
_WINDOW = -11
"""Raw deflate (no header) with a 2 KiB window."""


def pack_given(value: bytes) -> bytes:
    """Compress the `given` lists in a value. Valid UTF-8 stays valid UTF-8."""
    return _PLAIN.sub(_pack_list, value)


def unpack_given(stored: bytes) -> bytes:
    """Reverse `pack_given`. A corrupt list is left packed, so that the result fails to parse as JSON."""
    return _PACKED.sub(_unpack_list, stored) if _SENTINEL[0] in stored else stored


def pack_row(text: str) -> str:
    """Compress the `given` lists in a row's JSON."""
    return pack_given(text.encode()).decode() if '"given":' in text else text


def unpack_row(stored: str) -> str:
    """Reverse `pack_row`. A row that was edited by hand may not be a string, and is then returned unchanged."""
    return unpack_given(stored.encode()).decode() if "\x01" in str(stored) else stored


def _pack_list(match: re.Match[bytes]) -> bytes:
    deflate = zlib.compressobj(wbits=_WINDOW, memLevel=3, zdict=_DICTIONARY)
    return _FIELD + _SENTINEL + binascii.b2a_base64(deflate.compress(match[1]) + deflate.flush(), newline=False) + b";"


def _unpack_list(match: re.Match[bytes]) -> bytes:
    inflate = zlib.decompressobj(_WINDOW, _DICTIONARY)
    try:
        plain = inflate.decompress(binascii.a2b_base64(match[1]))
    except (zlib.error, binascii.Error):
        return match[0]
    return _FIELD + plain if inflate.eof and plain.isascii() else match[0]
