"""Read a Markdown file such as `MEMORY.md`. Each paragraph or list item becomes a memory.

Memories are recalled individually, so each starts with its headings and the line that introduces its list.

That line is the *lead*. Under `# Food`, the lead `Avoid:` and the item `- nuts` give "Food / Avoid: nuts". A memory's
key is a hash of this text, so changing the format would make the next import replace stored memories.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import groupby
from operator import attrgetter

from mnemolog.client.importer.fields import hash_text, make_hasher
from mnemolog.client.importer.items import ORIGIN, ExportedMemory

_HEADING = re.compile(r"(#{1,6})\s+(.*)")
_BOLD_LABEL = re.compile(r"\*\*([^*]+)\*\*(:?)$")
"""Matches `**Work**` or `**Work**:` on its own line, which is treated as the lowest heading level."""
_UNDERLINE = re.compile(r"(={3,}|-{3,})$")  # the underline of a setext heading
_BULLET = re.compile(r"(?:[-*+•]|\d{1,3}[.)])\s+")  # `- `, `1. ` or `1) `
_LINE_START = re.compile(rf"^[\s#]*+(?:{_BULLET.pattern})?")  # indentation, a heading's hashes, and a bullet
_RULE = re.compile(r"[-*_=]{3,}$")  # a horizontal rule, such as `***`
_FENCE = re.compile(rf"\s*(?P<bullet>{_BULLET.pattern})?(?P<fence>`{{3,}}(?=[^`]*$)|~{{3,}})")
"""Matches an opening code fence, including one at the start of a list item."""
_CLOSING_HASHES = re.compile(r" #{1,6}$")  # the closing hashes in `## Food ##`
_FIELD = re.compile(r"[\w-]+:")  # `title:`, which distinguishes front matter from a horizontal rule
_BOLD_LEVEL = 7
"""The heading level for bold labels, below Markdown's six levels."""
_SENTENCE_WORDS = 3  # the minimum number of words in a sentence
# Include the full-width punctuation used in Chinese and Japanese.
_COLONS = (":", "\uff1a")
_SENTENCE_ENDS = (".", "!", "?", "\u3002", "\uff01", "\uff1f")
_SENTENCE_GAP = re.compile(r"(?<=\w{4}[.!?])\s+(?=[A-Z])")
"""Matches the space between sentences. Requiring four word characters rules out abbreviations such as "Dr."."""
_LONGEST_LEAD_CHARACTERS = 300
_LONGEST_HEADING_CHARACTERS = 1_000


@dataclass(frozen=True, slots=True, eq=False)
class _Section:
    """The headings that currently apply. `name` is the latest one, which older releases used in keys."""

    headings: dict[int, str] = field(default_factory=dict)
    name: str = ""

    @property
    def level(self) -> int:
        return max(self.headings, default=0)

    def open(self, level: int, heading: str, name: str) -> _Section:
        return _Section(
            {outer: text for outer, text in self.headings.items() if outer < level} | {level: heading}, name
        )

    def close(self) -> _Section:
        return _Section({outer: text for outer, text in self.headings.items() if outer < self.level}, self.name)


@dataclass(slots=True)
class _Block:
    """A paragraph or list item. `attached` is true if no blank line precedes it."""

    section: _Section
    is_item: bool = False
    attached: bool = False
    lines: list[str] = field(default_factory=list)

    @property
    def text(self) -> str:
        return "\n".join(self.lines).strip()

    def is_underlined_by(self, line: str) -> bool:
        return not self.is_item and len(self.lines) == 1 and bool(_UNDERLINE.match(line))

    def find_lead(self, following: _Block) -> str:
        if self.is_item or following.section is not self.section:
            return ""

        lead = self.text if len(self.text) <= _LONGEST_LEAD_CHARACTERS else self.lines[-1]
        announces = lead.rstrip("*_").endswith(_COLONS)
        if announces or (following.is_item and following.attached):
            return lead[-_LONGEST_LEAD_CHARACTERS:]
        if not following.is_item or lead.endswith(("```", "|")):
            return ""
        if not lead.endswith(_SENTENCE_ENDS):
            return lead[-_LONGEST_LEAD_CHARACTERS:]

        # Use the last sentence as the lead, because one like "Never give her these." changes the meaning of the list.
        # Drop the full stop, so that the lead differs from the paragraph and the paragraph is still stored as its own
        # memory.
        sentence = _SENTENCE_GAP.split(lead)[-1][-_LONGEST_LEAD_CHARACTERS:-1]
        return sentence if len(sentence.split()) >= _SENTENCE_WORDS or not sentence.isascii() else ""


def read_markdown(lines: Iterable[str], name: str, origin: str = "") -> Iterator[ExportedMemory]:
    """Yield the memories, each keyed by a hash of its text. `origin` distinguishes files with the same `name`."""
    # Cache the work per heading, so that a long heading is not processed again for each memory under it.
    shorten_heading = lru_cache(2 * _BOLD_LEVEL)(_shorten_heading)
    get_hasher = lru_cache(1)(make_hasher)

    blocks = _split_blocks(_flag_code(_skip_front_matter(lines)))
    for block, lead in _attach_leads(_settle_sections(blocks)):
        headings = [shorten_heading(heading) for heading in block.section.headings.values()]
        labels = [label.rstrip(" :\uff1a")[:_LONGEST_LEAD_CHARACTERS] for label in (*headings, lead) if label]
        text = f"{' / '.join(labels)}: {block.text}" if labels else block.text

        section = headings[-1].removesuffix(":") if headings else ""
        metadata = {"source": name, ORIGIN: hash_text(origin or name)} | ({"section": section} if section else {})
        former_key = f"notes/{get_hasher(block.section.name)(block.text)}"
        yield ExportedMemory(f"notes/{hash_text(text)}", text, metadata=metadata, former_key=former_key)


def read_mdx(lines: Iterable[str], name: str, origin: str = "") -> Iterator[ExportedMemory]:
    """Yield the memories in an MDX page, using the handbook reader because it understands components."""
    # Import lazily, because loading the parser is slow.
    from mnemolog.client.importer.readers.handbook import parse_page

    for unit in parse_page(lines, is_mdx=True, by_paragraph=True).units:
        key = f"notes/{hash_text(unit.text)}"
        metadata = {"source": name, ORIGIN: hash_text(origin or name)}
        metadata |= {"section": unit.labels[-1]} if unit.labels else {}
        yield ExportedMemory(key, unit.text, metadata=metadata, former_key=key)


def hide_comments(memories: Iterable[ExportedMemory], lines: Sequence[str]) -> Iterator[ExportedMemory]:
    """Remove a page's comments from its memories. One comment may span several memories."""
    # Import lazily, because loading the parser is slow.
    from mnemolog.client.importer.markup.blocks import remove_comments

    visible = remove_comments("\n".join(map(str.rstrip, lines)))
    visible_keys = {memory.key for memory in read_markdown(visible.text.split("\n"), "")}
    hidden_lines = {_LINE_START.sub("", line).rstrip(":") for text in visible.comments for line in text.split("\n")}
    longest_first = sorted(hidden_lines, key=len, reverse=True)

    for memory in memories:
        text = memory.text
        if visible.comments and memory.key not in visible_keys:
            for hidden in (*visible.comments, *longest_first):
                text = text.replace(hidden, "")

        # Drop a memory if no letters remain after its headings.
        if text == memory.text:
            yield memory
        elif any(map(str.isalpha, text.split(f"{memory.metadata.get('section')}: ", 1)[-1])):
            yield replace(memory, text=text.strip())


def _shorten_heading(heading: str) -> str:
    return _CLOSING_HASHES.sub("", heading)[:_LONGEST_HEADING_CHARACTERS]


def _attach_leads(blocks: Iterator[_Block]) -> Iterator[tuple[_Block, str]]:
    """Yield each block with its lead, which is the text that introduces it.

    A block that only introduces the next one is skipped, unless it has a lead of its own that would be lost.
    """
    block = next(blocks, None)
    lead = ""
    while block is not None:
        following = next(blocks, None)
        new_lead = block.find_lead(following) if following else ""
        is_only_lead = new_lead == block.text
        if lead or not is_only_lead:
            yield block, lead
        list_goes_on = following and block.is_item and following.is_item and following.section is block.section
        lead = lead if list_goes_on else new_lead
        block = following


def _skip_front_matter(lines: Iterable[str]) -> Iterator[str]:
    """Yield the right-stripped lines after any YAML front matter. Unclosed front matter is treated as text."""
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


def _flag_code(lines: Iterable[str]) -> Iterator[tuple[str, bool]]:
    """Yield each line, and whether it is in a fenced code block. HTML comments become empty lines."""
    fence = ""
    comment: list[str] = []
    for line in lines:
        if fence:
            yield line, True
            if line.lstrip().startswith(fence) and not line.lstrip().strip(fence[0]):
                fence = ""
        elif comment or line.startswith("<!--"):
            comment.append(line)
            if "-->" in line:
                comment = []
                yield line.partition("-->")[2].strip(), False
        else:
            opening = _FENCE.match(line)
            fence = opening["fence"] if opening else ""
            yield line, bool(opening and not opening["bullet"])

    yield from ((line, False) for line in comment)  # Treat an unclosed comment as ordinary text.


def _split_blocks(lines: Iterable[tuple[str, bool]]) -> Iterator[_Block]:
    block = _Block(_Section())
    after_gap = False
    for line, is_code in lines:
        if not line and not is_code:
            after_gap = True
            continue

        next_block = None if is_code else _begin_block(line, block.section, after_gap=after_gap)
        if not is_code and not after_gap and block.is_underlined_by(line):
            level = 1 if line.startswith("=") else 2
            block = _Block(block.section.open(level, block.text, block.text))
        elif next_block is not None:
            yield block
            block = next_block
        elif not after_gap:
            block.lines.append(line)
        elif block.is_item and line[0].isspace():  # Indented text after a blank line continues the item.
            block.lines += ["", line]
        else:
            yield block
            block = _Block(block.section, lines=[line])
        after_gap = False
    yield block


def _begin_block(line: str, section: _Section, *, after_gap: bool) -> _Block | None:
    if heading := _HEADING.match(line):
        hashes, name = heading.groups()
        return _Block(section.open(len(hashes), name, name))
    if label := _BOLD_LABEL.match(line):
        name, colon = label.groups()
        return _Block(section.open(_BOLD_LEVEL, name + colon, name))
    if bullet := _BULLET.match(line):
        return _Block(section, is_item=True, attached=not after_gap, lines=[line[bullet.end() :]])
    return _Block(section) if _RULE.match(line) else None


def _settle_sections(blocks: Iterable[_Block]) -> Iterator[_Block]:
    """Drop empty blocks, but keep a heading without content if it reads like a sentence."""
    empty_section = _Section()
    for section, members in groupby(blocks, key=attrgetter("section")):
        if section.level <= empty_section.level:
            yield from _recover_sentence(empty_section)
        # Assume that the section is empty until we find a block with text.
        empty_section = section
        for block in _end_bold_label(section, (block for block in members if block.text)):
            empty_section = _Section()
            yield block
    yield from _recover_sentence(empty_section)


def _recover_sentence(bare: _Section) -> Iterator[_Block]:
    """Yield an empty section's heading as a block if it reads like a sentence, such as `## Never call at night`."""
    heading = bare.headings.get(bare.level, "")
    is_sentence = heading.endswith(_SENTENCE_ENDS) or len(heading.split()) >= _SENTENCE_WORDS
    if bare.level > 1 and is_sentence and not heading.endswith(_COLONS):
        yield _Block(bare.close(), lines=[heading])


def _end_bold_label(section: _Section, blocks: Iterable[_Block]) -> Iterator[_Block]:
    """End a bold label's section after the first list or paragraph.

    A paragraph only ends the section if the label ends with a colon or sentence punctuation.
    """
    outer = section.close()
    first = None
    has_ended = False
    for block in blocks:
        if first is None:
            first = block
        elif section.level == _BOLD_LEVEL and first.is_item:
            has_ended |= not block.is_item
        elif section.level == _BOLD_LEVEL:
            has_ended = section.headings[_BOLD_LEVEL].endswith((*_COLONS, *_SENTENCE_ENDS))
        yield replace(block, section=outer) if has_ended else block
