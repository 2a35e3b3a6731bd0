"""Join blocks that only make sense together into passages.

1. Lists, tables and code stay with the preceding paragraph. A numbered list also keeps anything that interrupts it.
2. A question, a bold label, or a paragraph that ends in a colon stays with what follows.

A *lead* is the paragraph that begins a passage, and its *pieces* are the items, rows or code after it. `labels` are the
titles of the tabs and admonitions around a passage, outermost first.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from markdown_it.tree import SyntaxTreeNode as Node

from mnemolog.client.importer.markup.blocks import Block, find_first_step, list_pieces
from mnemolog.client.importer.markup.containers import LABEL_CHARACTERS
from mnemolog.client.importer.units.unit import ONE_ROW, name_part

_INTRODUCES = re.compile(r"[:\uff1a?\uff1f][*_]*$|^[*_]*Q[:.]|^\*\*[^*]+\*\*$")
"""Matches text that introduces the next block, such as "Send these:", "Who pays?", "Q:

Tell me more." or "**Hotels**".
"""
_MARKUP = re.compile(
    r"!\[\[[^\[\]]*+\]\]|!\[[^\[\]]*+\](?:\[[^\[\]]*+\])?(?:\([^()]*+\))?|\]\([^()]*+\)|</?[a-z][\w-]*+(?:[\s/][^<>]*+)?>"
    r"|\{(?:[{%]| ?[:.#])[^{}]*+\}|\[_?toc_?\]|&nbsp;|^\^[\w-]++$|^--8<--.*|[\s!-/:-@\[-`{-~\u2010-\u2027]",
    re.IGNORECASE,
)
"""Matches embedded files, images, link addresses, tags, `{: .wide}`, `[TOC]`, block ids, snippets and punctuation."""
_SUBPAGE = re.compile(r"\A\[[^\[\]]*+\]\([^\s:]*%20[0-9a-f]{32}\.(?:md|csv)\)")
"""Matches a Notion subpage link. Searches for that page would find the link, which contains no answer."""
PART_CHARACTERS = 1_500
"""The maximum length of a part, chosen so that it fits in half of the default budget along with its headings."""


@dataclass(slots=True, eq=False)
class Passage:
    """A paragraph and the list, table or code that it introduces. `next_step` is the next number in its list."""

    lead: str = ""
    pieces: list[str] = field(default_factory=list)
    is_table: bool = False
    next_step: int | None = None
    labels: tuple[str, ...] = ()

    @property
    def introduces(self) -> bool:
        """Whether the passage just introduces the next one."""
        is_short = not self.pieces and len(self.lead) < PART_CHARACTERS
        return is_short and bool(_INTRODUCES.search(self.lead.rpartition("\n\n")[2]))

    def list_bodies(self) -> list[str]:
        """Return the passage's text, split into pieces that each fit in a memory."""
        if self.is_table:
            return self._list_rows()

        parts = self.split()
        bodies = []
        for number, (lead, *pieces) in enumerate(parts, 1):
            lines = [lead, name_part(number, len(parts)), *pieces]
            bodies.append("\n".join(filter(None, lines)))
        return bodies

    def _list_rows(self) -> list[str]:
        """Return a body for each table row. A short lead is repeated in each; a long one gets its own body."""
        if len(self.lead) > LABEL_CHARACTERS:
            return [self.lead, *(f"{ONE_ROW} {row}" for row in self.pieces)]
        return [f"{self.lead} {ONE_ROW} {row}".strip() for row in self.pieces]

    def split(self) -> list[list[str]]:
        """Split a long passage between its pieces.

        Each part starts with the lead, truncated to its end if it is long.
        """
        short_lead = self.lead if len(self.lead) <= LABEL_CHARACTERS else f"…{self.lead[-LABEL_CHARACTERS:]}"
        parts = [[self.lead]]
        size = len(self.lead)
        for index, piece in enumerate(self.pieces):
            size += len(piece)
            if index > 0 and size > PART_CHARACTERS:
                parts.append([short_lead])
                size = len(short_lead) + len(piece)
            parts[-1].append(piece)
        return parts


def has_text(body: str) -> bool:
    """Return whether a text contains anything besides markup."""
    return "`" in body or bool(_MARKUP.sub("", body))


def is_content(body: str) -> bool:
    """Return whether a text has real content, rather than just markup or a link to a subpage."""
    return has_text(body) and not _SUBPAGE.fullmatch(body)


def is_within(labels: tuple[str, ...], outer: tuple[str, ...]) -> bool:
    """Return whether these labels are equal to or nested inside the `outer` labels."""
    return labels[: len(outer)] == outer


def join_blocks(blocks: Sequence[Block]) -> list[Passage]:
    """Group the blocks of a section into passages."""
    passages: list[Passage] = []
    open_lists: dict[tuple[str, ...], int] = {}  # the index of the latest numbered list in each open container
    for labels, node, _ in blocks:
        pieces = list_pieces(node)
        if not any(pieces):
            continue

        first_step = find_first_step(node)
        open_lists = {outer: index for outer, index in open_lists.items() if is_within(labels, outer)}
        list_index = open_lists.get(labels)
        if list_index is not None and first_step == passages[list_index].next_step:
            _continue_list(passages[list_index], passages[list_index + 1 :], pieces)
            del passages[list_index + 1 :]
        elif not passages or passages[-1].labels != labels or not _extend_passage(passages[-1], node, pieces):
            passages.append(_begin_passage(node, pieces, labels))

        if first_step is not None:
            open_lists[labels] = len(passages) - 1
            passages[-1].next_step = first_step + len(pieces)
    return passages


def _begin_passage(node: Node, pieces: list[str], labels: tuple[str, ...]) -> Passage:
    if node.type == "table" or node.type.endswith("_list"):
        return Passage(pieces=pieces, is_table=node.type == "table", labels=labels)
    return Passage(lead=pieces[0], labels=labels)


def _continue_list(steps: Passage, interruptions: Sequence[Passage], next_items: list[str]) -> None:
    """Continue a numbered list. Anything that interrupted it becomes part of the previous item."""
    lines = [steps.pieces.pop()]
    for passage in interruptions:
        inner_labels = passage.labels[len(steps.labels) :]
        lines += [": ".join([*inner_labels, body]) for body in passage.list_bodies()]
    steps.pieces += ["\n".join(lines), *next_items]


def _extend_passage(passage: Passage, block: Node, pieces: list[str]) -> bool:
    is_list = block.type.endswith("_list")
    is_code = block.type in {"fence", "code_block"}
    if passage.is_table:
        return False

    if passage.pieces and is_code:
        passage.pieces[-1] += f"\n{pieces[0]}"
    # Markdown starts a new list after a different bullet or a comment, but readers see one list.
    elif is_list or is_code:
        passage.pieces += pieces
    elif passage.pieces:
        return False
    elif block.type == "table":
        passage.pieces = pieces
        passage.is_table = True
    elif passage.introduces:
        passage.lead += f"\n\n{pieces[0]}"
    else:
        return False
    return True


def pass_leads(passages: Sequence[Passage]) -> list[Passage]:
    """Copy an introductory paragraph into each of the tabs or other containers that follow it."""
    joined: list[Passage] = []
    introduction = None
    for passage in passages:
        if introduction is None or not _is_below(passage, introduction):
            # The current introduction doesn't apply to this passage, which may itself be a new introduction.
            introduction = passage if passage.introduces else None
        elif not is_within(joined[-1].labels, passage.labels):
            # Copy the introduction into the container's first passage, and drop the original.
            passage.lead = f"{introduction.lead}\n\n{passage.lead}".strip()
            if joined[-1] is introduction:
                joined.pop()
        joined.append(passage)
    return joined


def _is_below(passage: Passage, outer: Passage) -> bool:
    return passage.labels != outer.labels and is_within(passage.labels, outer.labels)
