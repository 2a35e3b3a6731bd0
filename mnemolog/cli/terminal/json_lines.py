"""Read the objects in a JSON Lines file, tolerating common variations of the format.

1. Comments (`#`, `//`), blank lines and Markdown fences are ignored, and so are a comma after an object and the
   quotation marks that a spreadsheet puts around a line.
2. An array, or objects that extend over several lines, are read as a whole: one mistake rejects the whole file.
3. Each object is returned with its line number, and an invalid one with the reason.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, NamedTuple

from mnemolog.domain.events.json_input import parse_input
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.numbers import InexactNumber
from mnemolog.inputs.text_files import check_line, explain_json_error

_COMMENT_PREFIXES = ("#", "//", "```")
_SPREADSHEET_LINE = re.compile(r'"(\{(?:[^"]|"")*\})"[,;\t]*')
"""An object saved as a CSV cell: in quotes, with its own quotes doubled, and perhaps followed by empty cells."""
_ENCODING_REMEDY = "save it as UTF-8, or name its encoding, as in --encoding cp1252"
_DECODER = json.JSONDecoder()
_SPACE = re.compile(r"[\s,]*")


class Document(NamedTuple):
    """A parsed object, or the reason why it is invalid. `whole` is set if the file was parsed as one document."""

    line: int
    value: Any = None
    why: str = ""
    whole: bool = False


def documents(lines: Iterator[str]) -> Iterator[Document]:
    """Parse a file's lines and yield the objects."""
    numbered = ((number, line) for number, line in enumerate(lines, 1) if not _is_comment(line))
    head = list(islice(numbered, 2))
    if not head:
        return

    if _begins_document([line for _, line in head]):
        yield from _parse_document([*head, *numbered])
    else:
        for number, line in chain(head, numbered):
            yield _parse_line(number, line)


def _begins_document(head: list[str]) -> bool:
    """Detect from a file's first two lines whether it is an array or has multi-line objects."""
    first, *following = head
    if first.lstrip().startswith("["):
        return True
    # If an unfinished object is followed by a complete one, assume JSON Lines with a broken first line.
    return _is_unfinished_object(first) and not any(map(_is_complete_object, following))


def _is_comment(line: str) -> bool:
    text = line.strip()
    return not text or text.startswith(_COMMENT_PREFIXES)


def _parse_line(number: int, line: str) -> Document:
    try:
        text = check_line(line, number, remedy=_ENCODING_REMEDY).strip()
        if match := _SPREADSHEET_LINE.fullmatch(text):
            text = match[1].replace('""', '"')
        return Document(number, parse_input(text.rstrip(","))[0])
    except InexactNumber as error:
        return Document(number, why=str(error))
    except Malformed as error:
        return Document(number, why=str(error).replace(f"line {number} is", "the line is", 1))
    except json.JSONDecodeError as error:
        return Document(number, why=explain_json_error(error, number).replace("no valid", "the line is not valid", 1))
    except ValueError as error:
        return Document(number, why=f"the line is not valid JSON: {str(error)[:200]}")


def _is_unfinished_object(line: str) -> bool:
    text = line.strip()
    if not text.startswith("{"):
        return False
    try:
        _DECODER.raw_decode(text)
    except json.JSONDecodeError as error:
        return error.pos >= len(text)
    except RecursionError:
        pass
    return False


def _is_complete_object(line: str) -> bool:
    text = line.strip().rstrip(",")
    if not text.startswith("{") or _is_unfinished_object(text):
        return False
    try:
        # Any trailing text means that the line also closes an earlier object.
        return _DECODER.raw_decode(text)[1] == len(text)
    except (ValueError, RecursionError):
        return text.endswith("}")


def _parse_document(numbered: list[tuple[int, str]]) -> Iterator[Document]:
    """Parse an array or multi-line objects. On an error, yield only that error."""
    try:
        text = "\n".join(check_line(line, number, remedy=_ENCODING_REMEDY) for number, line in numbered)
        values = list(_parse_values(text))
    except (Malformed, InexactNumber) as error:
        yield Document(numbered[0][0], why=f"{error}; the whole file was skipped")
        return
    except json.JSONDecodeError as error:
        line = numbered[min(error.lineno, len(numbered)) - 1][0]
        reason = explain_json_error(error, line - error.lineno + 1)
        yield Document(line, why=f"{reason}; the whole file was skipped", whole=True)
        return
    except (ValueError, RecursionError) as error:
        yield Document(
            numbered[0][0], why=f"the file is not valid JSON: {str(error)[:200]}; the whole file was skipped"
        )
        return

    # `text` has no comments or blank lines, so `numbered` maps its lines back to those of the file.
    position = line = 0
    for begin, value in values:
        line += text.count("\n", position, begin)
        position = begin
        yield Document(numbered[line][0], value, whole=True)


def _parse_values(text: str) -> Iterator[tuple[int, Any]]:
    """Yield each object with its position. Raises ValueError for invalid JSON, or an array without an end."""
    position = 0
    in_array = False
    while (position := _skip_space(text, position)) < len(text):
        # Skip the brackets of a top-level array: "[" outside one, or "]" inside.
        if text[position] in "[]" and in_array == (text[position] == "]"):
            in_array = not in_array
            position = position + 1
            continue

        # The standard decoder only finds the value's end. Parsing it again applies our stricter rules.
        _, end = _DECODER.raw_decode(text, position)
        yield position, parse_input(text[position:end])[0]
        position = end
    if in_array:
        message = "Unterminated array"
        raise json.JSONDecodeError(message, text, max(0, len(text) - 1))


def _skip_space(text: str, position: int) -> int:
    match = _SPACE.match(text, position)
    return match.end() if match else position
