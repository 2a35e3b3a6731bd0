"""Compress the list of what an answer was given, within the JSON of a command, a fact or a row, for a folder's file.

Twenty ids take as many bytes as a usual answer, and a folder stores them three times. Nothing else is touched, so
anybody can still search the file for an erased text. The packed form is part of the file's format: it must not change.
"""

from __future__ import annotations

import binascii
import re
import zlib

_FIELD = b'"given":'
_MARK = b"\x01"
"""JSON never has this byte, so no caller's text can look like a packed list."""
_ENTRY = rb'\{"id":"[0-9a-f-]{36}","version":[0-9]+\}'
# Bytes that are no JSON may have the mark. It is then packed, too, so that they come back as they were.
_PLAIN = re.compile(rb"%s(\[%s(?:,%s)++\]|%s)" % (_FIELD, _ENTRY, _ENTRY, _MARK))
_PACKED = re.compile(rb"%s%s([A-Za-z0-9+/=]*+);" % (_FIELD, _MARK))
_DICTIONARY = b'","version":2},{"id":"","version":1}][{"id":"01","version":1},{"id":"01'
_WINDOW = -11
"""Deflate without a header, looking back 2 KiB."""


def pack_given(value: bytes) -> bytes:
    """Return bytes as they are stored. If they were UTF-8, they still are."""
    return _PLAIN.sub(_pack_list, value)


def unpack_given(stored: bytes) -> bytes:
    """Return the bytes that were stored. A damaged list stays as it is, so that they are no JSON."""
    return _PACKED.sub(_unpack_list, stored) if _MARK in stored else stored


def pack_row(text: str) -> str:
    """Return the JSON of a row as it is stored."""
    return pack_given(text.encode()).decode() if '"given":' in text else text


def unpack_row(stored: str) -> str:
    """Return the JSON of a stored row. After an edit by hand, a row may be no text at all, and is returned as it is."""
    return unpack_given(stored.encode()).decode() if "\x01" in str(stored) else stored


def _pack_list(match: re.Match[bytes]) -> bytes:
    deflate = zlib.compressobj(wbits=_WINDOW, memLevel=3, zdict=_DICTIONARY)
    return _FIELD + _MARK + binascii.b2a_base64(deflate.compress(match[1]) + deflate.flush(), newline=False) + b";"


def _unpack_list(match: re.Match[bytes]) -> bytes:
    inflate = zlib.decompressobj(_WINDOW, _DICTIONARY)
    try:
        plain = inflate.decompress(binascii.a2b_base64(match[1]))
    except (zlib.error, binascii.Error):
        return match[0]
    return _FIELD + plain if inflate.eof and plain.isascii() else match[0]
