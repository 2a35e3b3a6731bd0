"""Compress headers and outcomes in the embedded log. They consist mostly of constants and the record's own key.

Apart from lists of ids (`given_packing`), fact and command values stay uncompressed, so anyone can search the file for
erased text. Format 1 rows contain plain JSON and are never rewritten. The dictionaries are part of the file format and
must not change.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.given_packing import unpack_given

REMEDY = "recover the data folder with `mnemolog repair`, or restore it from a backup"
"""The advice in every error about a damaged folder."""
_PACKED = b"\x01"  # the first byte of a compressed value; plain JSON begins with "{"
_WINDOW = -11
"""Raw deflate with a 2 KiB window."""
# Preset dictionaries for deflate, made of fragments that are common in headers and in outcomes.
_HEADERS = (
    b'","rules":"21062be71db69a4a97b389544e8cf491943022e4802bfc328f2f6718d84ecb99","ce_specversion"'  # the default
    b'memory.add-memory.v1session.append-events.v1message.add-messages.v1","tenant":"local","actor":"anonymous"}'
    b'client/token/memory.memory-added.v1session.event-appended.v1{"ce_type":"message.message-added.v1","ce_time":"202'
    b'Z","ce_subject":"message/","tenant":"local","stream":"","version":"0","slot":"","ordinal":"","command":"'
    b'","index":"0","count":"1","actor":"anonymous","rules":"","ce_specversion":"1.0","ce_source":"mnemolog",'
    b'"content-type":"application/json","ce_id":"","source":"0:","chain":"'
)
_OUTCOME = (
    b'/memory//session/{"status":"accepted","position":"0:","repeated":false,"facts":[{"stream":"local/group/'
    b'","version":0,"subject":"message/","time":"202Z"}],"source":"0:'
)


def pack_headers(headers: Mapping[str, str], name: str) -> bytes:
    """Compress headers for storage. `name` is the fact's key or the command's id."""
    return _pack(canonical_json.dumps_fast(headers), _HEADERS + name.encode())


def unpack_headers(stored: bytes | str, name: str) -> dict[str, str]:
    """Decode stored headers. Raises Corrupt."""
    try:
        text = stored if isinstance(stored, str) else _unpack(stored, _HEADERS + name.encode())
        headers: dict[str, str] = canonical_json.reread(text)
    except ValueError:
        raise _make_corruption_error() from None
    return headers


def unpack_value(stored: bytes | None) -> bytes | None:
    """Decode a stored fact or command value. Values that are not bytes are returned unchanged."""
    return unpack_given(stored) if isinstance(stored, bytes) else stored


def pack_outcome(value: bytes) -> bytes:
    """Compress an outcome for storage."""
    return _pack(value, _OUTCOME)


def unpack_outcome(stored: bytes) -> bytes:
    """Decompress a stored outcome. Raises Corrupt."""
    return _unpack(stored, _OUTCOME)


def _pack(data: bytes, dictionary: bytes) -> bytes:
    deflate = zlib.compressobj(wbits=_WINDOW, memLevel=3, zdict=dictionary)
    return _PACKED + deflate.compress(data) + deflate.flush()


def _unpack(stored: bytes, dictionary: bytes) -> bytes:
    if not stored.startswith(_PACKED):
        return stored
    try:
        return zlib.decompressobj(_WINDOW, dictionary).decompress(stored[1:])
    except zlib.error:
        raise _make_corruption_error() from None


def _make_corruption_error() -> Corrupt:
    return Corrupt(f"a record in the log is damaged; {REMEDY}")
