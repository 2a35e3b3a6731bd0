"""Decode text files in the formats that editors and other programs save, or report the cause and line of an error.

1. Byte-order marks, UTF-16, UTF-32, and Windows and classic Mac line endings are supported.
2. Code pages are never guessed, because the same byte means different letters in each. Instead, the error gives the
   first line that is not UTF-8.
3. Error messages give the cause and position, but never the content, because the file may contain a secret.
"""

from __future__ import annotations

import codecs
import io
import json
from collections.abc import Iterable, Iterator
from typing import Any

from mnemolog.domain.values.errors import Malformed

_NO_TEXT = {  # keyed by the file's first bytes
    b"\x1f\x8b": "compressed with gzip: unpack it first",
    b"PK\x03\x04": "a zip archive or an Office document: save it as text first",
    b"%PDF": "a PDF: save it as text first",
    b"SQLite format 3": "a database, not a text file",
}
_END_OF_DOS = "\x1a"  # Ctrl-Z, the DOS end-of-file marker


def text_of(raw: bytes, encoding: str = "") -> str:
    """Decode a whole file, with its lines joined by line feeds. Raises Malformed."""
    return "\n".join(check_line(line, number) for number, line in enumerate(lines([raw], encoding), 1))


def lines(blocks: Iterable[bytes], encoding: str = "") -> Iterator[str]:
    """Yield a file's lines without their endings. Undecodable bytes are kept, for `check_line` to reject.

    `encoding` overrides the detection. Raises Malformed if the file is not text.
    """
    pieces: list[str] = []  # the parts of a line that spans several blocks
    for text in decode_blocks(blocks, encoding):
        *ends, rest = text.split("\n")
        for end in ends:
            yield "".join([*pieces, end])
            pieces.clear()
        pieces.append(rest)
    if last := "".join(pieces).rstrip(_END_OF_DOS):
        yield last


def decode_blocks(blocks: Iterable[bytes], encoding: str = "") -> Iterator[str]:
    """Yield the decoded text of each block, with line endings normalised to line feeds.

    Raises Malformed if the file is not text.
    """
    remaining = iter(blocks)
    first = next(remaining, b"")
    for magic, description in _NO_TEXT.items():
        if first.startswith(magic):
            message = f"this is {description}"
            raise Malformed(message)

    name = encoding or json.detect_encoding(first)
    # Undecodable bytes become lone surrogates, which valid text never has, so `check_line` can locate them.
    decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder(name)("surrogateescape"), translate=True)
    try:
        # If the caller named the encoding, such as "utf-8", the decoder may not strip the byte-order mark.
        yield decoder.decode(first).removeprefix("\ufeff")
        yield from map(decoder.decode, remaining)
        yield decoder.decode(b"", final=True)
    except UnicodeError:
        message = f"the file looks like {name.upper()}, but contains invalid bytes"
        raise Malformed(message) from None


def check_line(line: str, number: int, *, remedy: str = "save it as UTF-8") -> str:
    """Return the line unchanged. Raises Malformed, with the position, for undecodable bytes or a null character."""
    try:
        line.encode()
    except UnicodeEncodeError as error:
        message = (
            f"line {number} is not UTF-8 at character {error.start + 1}: it was saved in another encoding, "
            f"such as Windows-1252; {remedy}"
        )
        raise Malformed(message) from None
    if "\0" in line:
        message = f"line {number} contains null characters: this is not a text file"
        raise Malformed(message)
    return line


def json_of(raw: bytes) -> Any:
    """Decode a file and parse it as JSON. Raises Malformed."""
    text = text_of(raw)
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        raise Malformed(explain_json_error(error)) from None
    except RecursionError:
        message = "it is nested too deeply"
        raise Malformed(message) from None


def explain_json_error(error: json.JSONDecodeError, line: int = 1) -> str:
    """Describe a JSON error and its position without quoting the content.

    `line` is where the JSON starts in its file.
    """
    character = error.doc[error.pos : error.pos + 1]
    cause = error.msg[:1].lower() + error.msg[1:]
    if character and character in "\u201c\u201d\u201e\u2018\u2019\u00ab\u00bb":
        cause = "a typographic quotation mark; JSON requires straight quotes"
    elif character == "'":
        cause = "a single quotation mark; JSON requires double quotes"
    elif character and character in "]}" and error.doc[: error.pos].rstrip().endswith(","):
        cause = "a comma before a closing bracket, which JSON does not allow"
    elif not error.doc.strip():
        cause = "the input is empty"
    return f"no valid JSON in line {line + error.lineno - 1}, character {error.colno}: {cause}"
