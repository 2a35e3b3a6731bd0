"""Convert any tool result to storable text. The tool has already run, so rejecting its result would run it again."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import Any

from mnemolog.domain.chat.model_apis.events import join_pieces
from mnemolog.domain.chat.model_apis.objects import dump_object
from mnemolog.domain.chat.model_apis.result_values import FailedRead, describe_value, unpack_value
from mnemolog.domain.values.sizes import COMMAND_LIMIT, FACT_VALUE_LIMIT

RESULT_BYTES = 1_000_000
"""Oversized results are truncated to this size, measured as JSON."""
_SEAL_BYTES = 256
"""The space needed for the fields that the sequencer adds to a message, such as its salt and digest."""
_FIELD_BYTES = 10_000
"""The space reserved for a result message's other fields, mainly `given`."""
RESULT_FIELDS = ("messages", "results")
"""The request and event fields that may contain results. Invalid text in them is repaired rather than rejected."""
_MOST_CHARACTER_BYTES = 6  # a control character, which JSON writes as \u0001
_PLACEHOLDER_BYTES = 100  # room for "[… 1,234 characters are not stored …]"
_MOST_BROKEN_SHARE = 0.1
"""Data with a higher share of invalid UTF-8 is treated as binary. Compressed data has about 40%."""
OnLoss = Callable[[str, Exception | None], object]
"""Called with the name of a type that cannot be serialised, and any error raised while reading it."""
_Bytes = bytes | bytearray | memoryview
_Scalar = str | int | float | None
_MIME_FIELDS = ("mime_type", "mimeType", "media_type", "mediaType")
_SIGNATURES = {
    **dict.fromkeys(("iVBORw0KGgo", "/9j/4", "R0lGOD"), "image"),  # PNG, JPEG, GIF
    **dict.fromkeys(("SUQz", "T2dnUw"), "audio"),  # MP3, Ogg
    **dict.fromkeys(("JVBERi0", "UklGR"), "file"),  # PDF, and RIFF, which holds WebP or WAV
}
"""File signatures in Base64. Other Base64 is kept, because it may be a cursor or key that the model needs."""
_BASE64 = r"[\w+/-]{1000,}+=*"
# As in "data:image/png;base64,iVBOR…", or "iVBOR…" alone.
_MEDIA = re.compile(
    rf"data:(?P<type>\w++)/[^,\s]{{1,200}};base64,{_BASE64}|(?<![\w+/-])(?P<start>{'|'.join(_SIGNATURES)}){_BASE64}",
    re.ASCII,
)


def format_result(result: Any, room: int | None = None, *, on_loss: OnLoss | None = None) -> str:
    """Convert a result to text or JSON, without media and within `room` bytes. Never raises.

    Values that cannot be serialised become placeholders, and `on_loss` is called once for each such type.
    """
    if not isinstance(result, str):
        writer = _ResultWriter()
        result = writer.write(result)
        if on_loss:
            for type_name, error in writer.losses.items():
                on_loss(type_name, error)
    return fit_result(_MEDIA.sub(lambda media: _name_media(media["type"] or _SIGNATURES[media["start"]]), result), room)


def format_results(results: Sequence[Any], room: int) -> list[str]:
    """Format results that are stored together, truncating the longest if they don't fit in `room`."""
    texts = [*map(format_result, results)]

    # Find the size limit: going from shortest to longest, stop at the first text that exceeds an equal share of the
    # remaining space.
    for place, size in enumerate(sorted(map(measure_json, texts))):
        share = room // (len(texts) - place)
        if size > share:
            return [fit_result(text, share) for text in texts]
        room -= size
    return texts


def format_request(results: Mapping[str, Any], other_fields: Any = None) -> dict[str, str]:
    """Format results by call key, so that they fit in one request along with its other fields."""
    room = COMMAND_LIMIT - measure_json([*results, other_fields]) - _FIELD_BYTES * (len(results) + 1)
    return dict(zip(results, format_results([*results.values()], max(room, RESULT_BYTES)), strict=True))


def fit_beside(text: str, other_fields: Mapping[str, Any]) -> str:
    """Truncate a result's text if it would not fit in a message together with the other fields."""
    room = FACT_VALUE_LIMIT - _SEAL_BYTES - measure_json(other_fields)
    return text if measure_json(text) <= room else fit_result(text, min(room, RESULT_BYTES))


def fit_result(text: str, room: int | None = None) -> str:
    """Repair a text's lone surrogates. If it exceeds `room` bytes, replace its middle with a notice.

    Without `room`, the text is only truncated if it could not fit in any message.
    """
    text = text if text.isascii() else join_pieces([text])
    limit = FACT_VALUE_LIMIT if room is None else room
    if len(text) * _MOST_CHARACTER_BYTES < limit or measure_json(text) <= limit:
        return text
    room = RESULT_BYTES if room is None else room

    # Truncate repeatedly until the text fits, since characters vary in encoded size.
    fitted, length = text, len(text)
    while length and (size := measure_json(fitted)) > room:
        length = length * max(room - _PLACEHOLDER_BYTES, 0) // size
        half = length // 2
        fitted = f"{text[:half]} [… {len(text) - 2 * half:,} characters are not stored …] {text[len(text) - half :]}"
    return fitted


def measure_json(value: Any) -> int:
    """Return a value's size as JSON, in bytes."""
    return len(json.dumps(value, ensure_ascii=False, skipkeys=True, default=str).encode(errors="replace"))


class _ResultWriter:
    """Serialises one result as JSON. A value that cannot be serialised does not affect the others."""

    def __init__(self) -> None:
        self.losses: dict[str, Exception | None] = {}
        self._entered: dict[int, object] = {}
        """Tracks the values that are being converted or that are part of a cycle, by id."""
        self._cycle_count = 0

    def write(self, result: Any) -> str:
        try:
            self._entered[id(result)] = result
            plain = self._convert(result, 0)
            return plain if isinstance(result, _Bytes | BaseException) else json.dumps(plain, ensure_ascii=False)
        except Exception:  # noqa: BLE001 # The program's own code has failed to describe the value.
            return self._make_placeholder(result)

    def _convert_member(self, value: Any, depth: int) -> Any:
        """Convert a value within the result, or return a placeholder for it."""
        if isinstance(value, str | float | None):
            return value
        if isinstance(value, FailedRead):  # The error message may contain a secret, so it is only logged.
            self.losses[type(value.source).__name__] = value.error
            return f"[… reading further elements failed with {type(value.error).__name__} …]"
        if id(value) in self._entered:
            self._cycle_count += 1
            return self._make_placeholder(value)

        earlier_cycles = self._cycle_count
        self._entered[id(value)] = value
        try:
            return self._convert(value, depth)
        except Exception as error:
            # Propagate a RecursionError to the top, since handling it in each branch could take exponential time.
            if isinstance(error, RecursionError) and depth > 1:
                raise
            return self._make_placeholder(value)
        finally:
            # Leave objects in a cycle marked as visited, so that each is serialised only once.
            if self._cycle_count == earlier_cycles:
                del self._entered[id(value)]

    def _convert(self, value: Any, depth: int) -> Any:
        """Return a JSON-compatible value, with placeholders for binary data."""
        # Use the enum's value, which matches the tool's schema, so that the model can pass it back.
        if isinstance(value, Enum):
            value = value.value
        if not isinstance(value, _Scalar):
            value = unpack_value(_dump_fields(value))

        if isinstance(value, int):
            str(value)  # Raise ValueError now if the integer is too large for `json.dumps`.
        if isinstance(value, _Scalar):
            return value
        if isinstance(value, Mapping):
            return self._convert_mapping(value, depth)
        if isinstance(value, list | tuple):
            return [self._convert_member(element, depth + 1) for element in value]
        if isinstance(value, _Bytes):
            return _decode_text(bytes(value))
        if isinstance(value, BaseException):  # Include the exception type, so that the result is clearly an error.
            return f"{type(value).__name__}: {value}".removesuffix(": ")

        text = describe_value(value)
        return self._make_placeholder(value) if text is None else text

    def _convert_mapping(self, fields: Mapping[Any, Any], depth: int) -> dict[Any, Any]:
        """Convert a mapping. If it has a MIME type, any Base64 in it is replaced with a placeholder."""
        mime_type = next((fields[name] for name in _MIME_FIELDS if isinstance(fields.get(name), str)), "")

        plain = {}
        for name, value in fields.items():
            key = name if isinstance(name, _Scalar) else str(name)
            is_media = mime_type and isinstance(value, str) and re.fullmatch(_BASE64, value, re.ASCII)
            plain[key] = _name_media(mime_type) if is_media else self._convert_member(value, depth + 1)
        return plain

    def _make_placeholder(self, value: object) -> str:
        self.losses.setdefault(type(value).__name__, None)
        return f"[the tool returned a {type(value).__name__} that cannot be written as JSON]"


def _dump_fields(value: Any) -> Any:
    """Dump an object like `dump_object`. If pydantic fails on a model, dump each field separately."""
    try:
        return dump_object(value)
    except Exception:
        if not hasattr(type(value), "model_fields"):
            raise

    fields: dict[str, Any] = {}
    for name in (*type(value).model_fields, *type(value).model_computed_fields, *(value.model_extra or ())):
        try:
            fields |= value.model_dump(include={name}, exclude_none=True, warnings=False)
        except Exception:  # noqa: BLE001 # Its raw value could be a secret that the serializer would have hidden.
            fields[name] = object()  # It becomes a placeholder.
    return fields


def _decode_text(content: bytes) -> str:
    """Decode bytes that contain text, such as process output. Binary data becomes a placeholder."""
    if b"\0" in content:
        return "[file]"
    text = content.decode(errors="replace")
    return text if text.count("\ufffd") <= len(text) * _MOST_BROKEN_SHARE else "[file]"


def _name_media(mime_type: str) -> str:
    kind = mime_type.partition("/")[0]
    return f"[{kind}]" if kind in ("image", "audio", "video") else "[file]"
