"""Split a page into one memory per passage. This is how a user's own MDX pages are imported.

Memories are identified by their text, so this module's output must not change.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple

from mnemolog.client.importer.markup.blocks import Block
from mnemolog.client.importer.units.outline import is_lone_sentence, read_heading
from mnemolog.client.importer.units.passages import is_content, is_within, join_blocks, pass_leads
from mnemolog.client.importer.units.unit import Unit


class _Scope(NamedTuple):
    labels: tuple[str, ...]
    headings: dict[int, str]


def list_units(blocks: Sequence[Block]) -> Iterator[Unit]:
    """Yield the units of a page, without its title."""
    for headings, section in _split_sections(blocks):
        for passage in pass_leads(join_blocks(section)):
            for body in filter(is_content, passage.list_bodies()):
                yield Unit("", headings, body, containers=passage.labels)


def _split_sections(blocks: Sequence[Block]) -> Iterator[tuple[tuple[str, ...], list[Block]]]:
    scopes = [_Scope((), {})]
    section: list[Block] = []
    for block, following in zip_longest(blocks, blocks[1:]):
        is_heading = block.node.type == "heading"
        if is_heading or not is_within(block.labels, scopes[-1].labels):
            yield tuple(scopes[-1].headings.values()), section
            section = []
            scopes = [scope for scope in scopes if is_within(block.labels, scope.labels)]
        if not is_heading:
            section.append(block)
            continue

        level, name = read_heading(block.node)
        headings = {outer: heading for outer, heading in scopes[-1].headings.items() if outer < level}
        if is_lone_sentence(block, following):
            section.append(block)
        elif name:
            headings[level] = name

        if scopes[-1].labels == block.labels:
            scopes.pop()
        scopes.append(_Scope(block.labels, headings))
    yield tuple(scopes[-1].headings.values()), section
