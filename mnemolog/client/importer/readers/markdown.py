"""Notes in Markdown, such as `MEMORY.md`: each paragraph and each item of a list is a memory.

A memory is recalled alone, so its text begins with its headings and with the line that introduces its list.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from mnemolog.client.importer.fields import hash_text
from mnemolog.client.importer.items import ORIGIN, ExportedMemory

_HEADING = re.compile(r"(#{1,6})\s+(.*)|\*\*([^*]+)\*\*:?$")
_UNDERLINE = re.compile(r"(={3,}|-{3,})$")
_BULLET = re.compile(r"(?:[-*+•]|\d{1,3}[.)])\s+")
_RULE = re.compile(r"[-*_=]{3,}$|<!--.*-->$")
_FIELD = re.compile(r"[\w-]+:")
_BOLD_LEVEL = 7
_COLONS = (":", "\uff1a")
_SENTENCE_ENDS = (".", "!", "?", "\u3002", "\uff01", "\uff1f")
_LONGEST_LEAD_CHARACTERS = 300


@dataclass(slots=True)
class _Block:
    """A paragraph or an item, with its headings by level. One that is `attached` has no empty line before it."""

    headings: dict[int, str]
    is_item: bool = False
    attached: bool = False
    lines: list[str] = field(default_factory=list)

    @property
    def text(self) -> str:
        return "\n".join(self.lines).strip()

    def find_lead(self, following: _Block) -> str:
        """Return the words with which this block introduces the next one, if it does."""
        if self.is_item or following.headings is not self.headings:
            return ""
        lead = self.text if len(self.text) <= _LONGEST_LEAD_CHARACTERS else self.lines[-1]
        announces = lead.rstrip("*_").endswith(_COLONS)
        labels = following.is_item and (following.attached or not lead.endswith((*_SENTENCE_ENDS, "```", "|")))
        return lead[-_LONGEST_LEAD_CHARACTERS:] if announces or labels else ""


def read_notes(lines: Iterable[str], name: str, origin: str) -> Iterator[ExportedMemory]:
    """Yield the notes, each known by its text. `origin` tells their file from others of the same `name`."""
    for block, lead in _attach_leads(block for block in _split_blocks(_skip_front_matter(lines)) if block.text):
        headings = list(block.headings.values())
        labels = [label.rstrip(" #:\uff1a")[:_LONGEST_LEAD_CHARACTERS] for label in (*headings, lead) if label]
        text = f"{' / '.join(labels)}: {block.text}" if labels else block.text
        section = headings[-1] if headings else ""
        metadata = {"source": name, ORIGIN: hash_text(origin)} | ({"section": section} if section else {})
        former_key = f"notes/{hash_text(section + block.text)}"
        yield ExportedMemory(f"notes/{hash_text(text)}", text, metadata=metadata, former_key=former_key)


def _attach_leads(blocks: Iterator[_Block]) -> Iterator[tuple[_Block, str]]:
    """Yield each block with the words that introduce it. A block that is only such words is not yielded."""
    block = next(blocks, None)
    lead = ""
    while block is not None:
        following = next(blocks, None)
        new_lead = block.find_lead(following) if following else ""
        if lead or new_lead != block.text:
            yield block, lead
        list_goes_on = following and block.is_item and following.is_item and following.headings is block.headings
        lead = lead if list_goes_on else new_lead
        block = following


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


def _split_blocks(lines: Iterable[str]) -> Iterator[_Block]:
    block = _Block({})
    fenced = after_gap = False
    for line in lines:
        fence = line.lstrip().startswith(("```", "~~~"))
        if not line and not fenced:
            after_gap = True
            continue
        # What is indented after an empty line still belongs to its item.
        continues = not after_gap or (block.is_item and line[0].isspace())
        is_code = fenced or fence
        fenced ^= fence
        heading = None if is_code else _HEADING.match(line)
        bullet = None if is_code else _BULLET.match(line)
        if heading:
            yield block
            block = _open_section(block, len(heading[1] or "") or _BOLD_LEVEL, heading[2] or heading[3] or "")
        elif continues and not is_code and not block.is_item and len(block.lines) == 1 and _UNDERLINE.match(line):
            block = _open_section(block, 1 if line[0] == "=" else 2, block.text)
        elif bullet:
            yield block
            block = _Block(block.headings, is_item=True, attached=not after_gap, lines=[line[bullet.end() :]])
        elif not is_code and _RULE.match(line):
            yield block
            block = _Block(block.headings)
        elif continues:
            block.lines += ["", line] if after_gap else [line]
        else:
            yield block
            block = _Block(block.headings, lines=[line])
        after_gap = False
    yield block


def _open_section(before: _Block, level: int, heading: str) -> _Block:
    return _Block({outer: text for outer, text in before.headings.items() if outer < level} | {level: heading})
