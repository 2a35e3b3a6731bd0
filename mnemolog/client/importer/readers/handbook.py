"""A page of a shared handbook. Few shared memories reach a prompt, so each is a unit that makes sense alone.

1. A unit begins with the page's title and its headings.
2. A list stays with the paragraph before it. Numbered steps keep their numbers, and what stands between them.
3. A question, a bold label, or a paragraph that ends in a colon stays with what follows.
4. Each row of a table is a unit, with the names of its columns.
5. A list that is too long is divided between its items, and each part says that it is incomplete.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from markdown_it import MarkdownIt
from markdown_it.common.utils import normalizeReference
from markdown_it.tree import SyntaxTreeNode as Node

_PARSER = MarkdownIt("commonmark", {"maxNesting": 100}).enable("table").disable("inline")
_WRAPPED = re.compile(r"(`{3,}|~{3,}) ?(?:md|markdown)\n(.*)\n\1", re.DOTALL | re.IGNORECASE)
"""A whole page in a code fence, as it is copied from a chat."""
_FRONT_MATTER = re.compile(r"(---|\+\+\+)\n(?=(?:#.*\n|\n)*[\w-]+ *[:=])((?s:.*?))\n(?:\1|\.\.\.)(?:\n|$)")
"""YAML between `---`, or TOML between `+++`."""
_TITLE = re.compile(r"^title *[:=] *(?:[|>][+-]?$)?(.*(?:\n +\S.*)*)", re.MULTILINE | re.IGNORECASE)
"""`title: Leave`, also folded over indented lines."""
_TYPED_BULLET = re.compile(r"^( *)\u2022[ \t]+", re.MULTILINE)
_TIGHT_HEADING = re.compile(r"(#{1,6})([^\W\d_].*[^.\n])")
"""`##Salary`, which older renderers show as a heading."""
_INTRODUCES = re.compile(r"[:\uff1a?\uff1f][*_]*$|^[*_]*Q[:.]|^\*\*[^*]+\*\*$")
"""Such as "Send these:", "Who pays?", "Q: Tell me more." and "**Hotels**"."""
_REFERENCE = re.compile(r"\[([^\[\]]+)\](?![(\[])")
"""`[the form]`, whose address may be defined elsewhere on the page."""
_HTML_LINK = re.compile(r'<a [^<>]{0,500}href="((?:https?|mailto):[^"<>]*)"[^<>]*>([^<>]*)')
_HTML_TAG = re.compile(r"<!--.*?(?:-->|$)|</?[a-z][^<>]*>", re.DOTALL | re.IGNORECASE)
_HEADING_CHARACTERS = 80
_LABEL_CHARACTERS = 300
_PART_CHARACTERS = 1_500
"""With its headings, a part fits into half of the default budget."""


class Unit(NamedTuple):
    """What a reader needs whole: a `body`, under the `title` of the front matter and under its `headings`."""

    title: str
    headings: tuple[str, ...]
    body: str

    @property
    def labels(self) -> list[str]:
        """The title and the headings, without a repetition."""
        title = "" if self.title.casefold() in map(str.casefold, self.headings[:1]) else self.title
        return list(dict.fromkeys(filter(None, (title, *self.headings))))

    @property
    def text(self) -> str:
        """The text of the unit's memory."""
        return f"{' / '.join(self.labels)}: {self.body}" if self.labels else self.body


@dataclass(slots=True)
class _Passage:
    """A `lead`, and the items, rows or code that it introduces. `next_step` is the number that would go on its list."""

    lead: str = ""
    pieces: list[str] = field(default_factory=list)
    is_table: bool = False
    next_step: int | None = None

    def list_bodies(self) -> list[str]:
        """Return the passage as the bodies of one or more units."""
        return self._list_rows() if self.is_table else self._list_parts()

    def _list_rows(self) -> list[str]:
        if len(self.lead) > _LABEL_CHARACTERS:
            return [self.lead, *(f"(one row of a table) {row}" for row in self.pieces)]
        return [f"{self.lead} (one row of a table) {row}".strip() for row in self.pieces]

    def _list_parts(self) -> list[str]:
        short_lead = self.lead if len(self.lead) <= _LABEL_CHARACTERS else f"…{self.lead[-_LABEL_CHARACTERS:]}"
        parts: list[list[str]] = [[]]
        size = len(self.lead)
        for piece in self.pieces:
            size += len(piece)
            if parts[-1] and size > _PART_CHARACTERS:
                parts.append([])
                size = len(short_lead) + len(piece)
            parts[-1].append(piece)

        bodies = []
        for number, part in enumerate(parts, 1):
            lead = self.lead if number == 1 else short_lead
            mark = f"(incomplete: part {number} of {len(parts)})" if len(parts) > 1 else ""
            bodies.append("\n".join(filter(None, [lead, mark, *part])))
        return bodies


def read_units(lines: Iterable[str]) -> Iterator[Unit]:
    """Yield the units of a page."""
    text = "\n".join(map(str.rstrip, lines)).strip("\n").replace("\N{NO-BREAK SPACE}", " ")
    if wrapped := _WRAPPED.fullmatch(text):
        text = wrapped[2].strip("\n")
    title, text = _split_title(text)

    for headings, blocks in _split_sections(_parse_blocks(_TYPED_BULLET.sub(r"\1- ", text))):
        for passage in _join_blocks(blocks):
            yield from (Unit(title, headings, body) for body in passage.list_bodies())


def _split_title(text: str) -> tuple[str, str]:
    """Return the title in a page's front matter, and the page without its front matter."""
    front_matter = _FRONT_MATTER.match(text)
    if front_matter is None:
        return "", text

    title_field = _TITLE.search(front_matter[2])
    title = " ".join(title_field[1].split()) if title_field else ""
    if title.startswith(("'", '"')) and title.endswith(title[0]):
        title = title[1:-1]
    return title[:_LABEL_CHARACTERS].strip(), text[front_matter.end() :]


def _parse_blocks(text: str) -> list[Node]:
    """Return a page's blocks. A link gets the address that is defined for it elsewhere."""
    environment: dict[str, Any] = {"references": {}}
    tokens = _PARSER.parse(text, environment)

    def add_address(link: re.Match[str]) -> str:
        target = environment["references"].get(normalizeReference(link[1]))
        return f"{link[0]}({target['href']})" if target else link[0]

    for token in tokens:
        if token.type == "inline":
            token.content = _REFERENCE.sub(add_address, token.content)
    return list(map(_recognize_heading, Node(tokens).children))


def _recognize_heading(block: Node) -> Node:
    """Return a paragraph as a heading if it lacks only the space. `#help` is a channel, and `#1` a number."""
    heading = _TIGHT_HEADING.fullmatch(_render(block)) if block.type == "paragraph" else None
    if heading is None or (heading[1] == "#" and heading[2][0].islower()) or len(heading[2]) > _HEADING_CHARACTERS:
        return block
    return Node(_PARSER.parse(f"{heading[1]} {heading[2]}")).children[0]


def _split_sections(nodes: Sequence[Node]) -> Iterator[tuple[tuple[str, ...], list[Node]]]:
    """Yield the blocks under each heading, with the headings above them. A statement that stands alone is a block."""
    headings: dict[int, str] = {}
    blocks: list[Node] = []
    for node, following in zip(nodes, [*nodes[1:], None], strict=False):
        if node.type != "heading":
            blocks.append(node)
            continue
        yield tuple(headings.values()), blocks

        level = int(node.tag[1])
        name = _render(node).rstrip(" :\uff1a")[:_LABEL_CHARACTERS]
        headings = {outer: heading for outer, heading in headings.items() if outer < level}
        is_bare = following is None or (following.type == "heading" and following.tag <= node.tag)
        is_statement = level > 1 and (" " in name or not name.isascii())
        blocks = [node] if is_bare and is_statement else []
        if name and not blocks:
            headings[level] = name
    yield tuple(headings.values()), blocks


def _join_blocks(blocks: Sequence[Node]) -> list[_Passage]:
    """Group the blocks of a section into passages."""
    passages: list[_Passage] = []
    steps_index = None
    for block in blocks:
        pieces = _list_pieces(block)
        if not any(pieces):
            continue

        first_step = _find_first_step(block)
        if steps_index is not None and first_step == passages[steps_index].next_step:
            between = [body for passage in passages[steps_index + 1 :] for body in passage.list_bodies()]
            del passages[steps_index + 1 :]
            passages[-1].pieces[-1] += "".join(f"\n{body}" for body in between)
            passages[-1].pieces += pieces
        elif not passages or not _extend_passage(passages[-1], block, pieces):
            is_structured = block.type == "table" or block.type.endswith("_list")
            passages.append(_Passage("", pieces, block.type == "table") if is_structured else _Passage(pieces[0]))

        if first_step is not None:
            steps_index = len(passages) - 1
            passages[-1].next_step = first_step + len(pieces)
    return passages


def _extend_passage(passage: _Passage, block: Node, pieces: list[str]) -> bool:
    """Add a block to the passage before it if it belongs there, and return whether it does."""
    is_list = block.type.endswith("_list")
    is_code = block.type in {"fence", "code_block"}
    if passage.is_table:
        return False

    if passage.pieces and is_code:
        passage.pieces[-1] += f"\n{pieces[0]}"
    elif is_list or is_code:  # Markdown begins a new list at another bullet, or after a comment. A reader sees one.
        passage.pieces += pieces
    elif passage.pieces:
        return False
    elif block.type == "table":
        passage.pieces = pieces
        passage.is_table = True
    elif len(passage.lead) < _PART_CHARACTERS and _INTRODUCES.search(passage.lead.rpartition("\n\n")[2]):
        passage.lead += f"\n\n{pieces[0]}"
    else:
        return False
    return True


def _find_first_step(block: Node) -> int | None:
    return int(block.attrs.get("start", 1)) if block.type == "ordered_list" else None


def _list_pieces(block: Node) -> list[str]:
    """Return the items of a list, the rows of a table, or else the block's text."""
    if block.type == "table":
        return _render_rows(block)
    if not block.type.endswith("_list"):
        return [_render(block)]

    items = list(map(_render, block.children))
    first_step = _find_first_step(block)
    if first_step is None:
        return [f"- {item}" for item in items if item]
    return [f"{number}. {item}".strip() for number, item in enumerate(items, first_step)]


def _render_rows(table: Node) -> list[str]:
    names, *rows = ([_render(cell) for cell in row.children] for part in table.children for row in part.children)
    if not rows:
        return [" | ".join(filter(None, names))]
    return [
        " | ".join(f"{name}: {cell}" if name else cell for name, cell in zip(names, row, strict=True) if cell)
        for row in rows
        if any(row)
    ]


def _render(node: Node) -> str:
    """Return a block's text. A prompt has no line breaks, so an inner list stands in brackets."""
    match node.type:
        case "inline" | "code_block":
            return node.content.strip()
        case "fence":  # An empty one is the stray end of a fence.
            code = node.content.strip("\n")
            return f"{node.markup}{node.info}\n{code}\n{node.markup}" if code else ""
        case "html_block":
            text = re.sub(r"</t[dh]>", " | ", _HTML_LINK.sub(r"\2 (\1)", node.content)).replace("</tr>", " ; ")
            return " ".join(html.unescape(_HTML_TAG.sub(" ", text)).split())
        case "bullet_list" | "ordered_list":
            return "[" + "\n".join(_list_pieces(node)) + "]"
        case "table":
            return "\n".join(_render_rows(node))
        case _:
            return "\n".join(filter(None, map(_render, node.children)))
