"""Results that are too large for memory, and so are encoded as they are sent."""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from pydantic import BaseModel
from pydantic_core import to_json

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.packing import pack
from mnemolog.service.models import dump_result

Chunks = AsyncGenerator[bytes, None]
_Model = TypeVar("_Model", bound=BaseModel)
_Item = TypeVar("_Item")
CHUNK_BYTES = 128 << 10
_PAGE_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Streamed(Generic[_Model]):
    """The JSON encoding of a `model`, as a stream of chunks.

    An error is raised midstream, leaving the JSON incomplete.
    """

    model: type[_Model]
    chunks: Chunks

    async def join(self) -> bytes:
        """Return the whole JSON."""
        with io.BytesIO() as buffer:  # Unlike `bytes.join`, this never holds the result twice.
            async with aclosing(self.chunks):
                async for chunk in self.chunks:
                    buffer.write(chunk)
            return buffer.getvalue()

    async def parse(self) -> _Model:
        """Return the whole result as a model."""
        return self.model.model_validate(canonical_json.reread(await self.join()))


Result = BaseModel | Streamed[Any] | None


async def encode_result(result: Result) -> bytes:
    """Return the JSON of any use case's result. None becomes empty bytes."""
    return await result.join() if isinstance(result, Streamed) else dump_result(result)


async def encode_page(name: str, items: Sequence[bytes], fields: Mapping[str, Any]) -> Chunks:
    """Yield a page as JSON, with the encoded `items` in a list called `name`, followed by the non-empty `fields`.

    A large page is yielded in chunks, because the gateway would otherwise copy the whole page several times.
    """
    start = b"{%b:[" % to_json(name)
    pieces = list(pack(items, _PAGE_CHUNK_BYTES, len)) or [[]]
    for piece in pieces[:-1]:
        yield start + b",".join(piece)
        start = b","
    yield b"%b%b],%b" % (start, b",".join(pieces[-1]), to_json(fields)[1:])


class JsonWriter:
    """Writes a JSON object piece by piece into a buffer, which the caller empties with `take`."""

    def __init__(self) -> None:
        """Start the outermost object."""
        self._buffer = bytearray(b"{")
        self._closers = [b"}"]
        self._needs_comma = False

    @property
    def is_full(self) -> bool:
        """Whether the buffer holds enough data to send a chunk."""
        return len(self._buffer) >= CHUNK_BYTES

    def add_fields(self, fields: Mapping[str, Any]) -> None:
        """Add fields to the current object."""
        self._write(to_json(fields)[1:-1])

    def add_items(self, items: Iterable[Any]) -> None:
        """Add values to the current list."""
        for item in items:
            self._write(to_json(item))

    async def add_converted(self, items: Iterable[_Item], convert: Callable[[_Item], Any]) -> None:
        """Convert values and add them to the current list, in a thread, so that other requests are served meanwhile."""
        await asyncio.to_thread(self.add_items, map(convert, items))

    def start_list(self, name: str) -> None:
        """Start a list as a field of the current object."""
        self._start(b"%b:[" % to_json(name), b"]")

    def start_object(self) -> None:
        """Start an object as an item of the current list."""
        self._start(b"{", b"}")

    def end(self) -> None:
        """End the current list or object."""
        self._buffer += self._closers.pop()
        self._needs_comma = True

    def take(self) -> bytes:
        """Return the buffer's contents and clear it."""
        chunk, self._buffer = bytes(self._buffer), bytearray()
        return chunk

    def _start(self, opener: bytes, closer: bytes) -> None:
        self._write(opener)
        self._closers.append(closer)
        self._needs_comma = False

    def _write(self, text: bytes) -> None:
        if text:
            self._buffer += b"," if self._needs_comma else b""
            self._buffer += text
            self._needs_comma = True
