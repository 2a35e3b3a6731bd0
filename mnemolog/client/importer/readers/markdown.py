"""Notes in Markdown, such as `MEMORY.md`: each paragraph and each item of a list is a memory."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from mnemolog.client.importer.fields import (
    hash_text,
)
from mnemolog.client.importer.items import ExportedMemory, Item

_HEADING = re.compile(r"#{1,6}\s+(.*)|\*\*([^*]+)\*\*:?$")
_BULLET = re.compile(r"(?:[-*+•]|\d{1,3}[.)])\s+")
_RULE = re.compile(r"[-*_=]{3,}$|<!--.*-->$")
_FIELD = re.compile(r"[\w-]+:")


def read_notes(lines: Iterable[str], name: str) -> Iterator[Item]:
    """Yield the notes, with their heading as `section`. They are known by their text, wherever it is moved."""
    for section, block in _split_blocks(_skip_front_matter(lines)):
        if text := "\n".join(block).strip():
            metadata = {"source": name, "section": section} if section else {"source": name}
            yield ExportedMemory(f"notes/{hash_text(section + text)}", text, metadata=metadata)


def _skip_front_matter(lines: Iterable[str]) -> Iterator[str]:
    rest = map(str.rstrip, lines)
    head = [next(rest, ""), next(rest, "")]
    if head[0] == "---" and _FIELD.match(head[1]):
        for line in rest:
            head.append(line)
            if line == "---":
                head = []
                break
    yield from head
    yield from rest


def _split_blocks(lines: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    section, fenced = "", False
    block: list[str] = []
    for line in lines:
        fence = line.lstrip().startswith(("```", "~~~"))
        fenced ^= fence
        heading, bullet = _HEADING.match(line), _BULLET.match(line)
        if fenced or fence or (line and not (heading or bullet or _RULE.match(line))):
            block.append(line)
            continue
        yield section, block
        block = [line[bullet.end() :]] if bullet else []
        if heading:
            section = heading[1] or heading[2]
    yield section, block
