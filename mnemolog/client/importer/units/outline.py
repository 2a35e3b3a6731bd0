"""Place each block of a page under its headings and in its containers.

1. A heading's scope ends with its container, except for the page title and headings that are just wrapped in a `<div>`.
2. The content under a heading, or inside a container such as a tab, is treated separately.
3. Unknown components stay in their section. Repeated ones may be steps, so their headings also stay in it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Literal

from markdown_it.tree import SyntaxTreeNode as Node

from mnemolog.client.importer.markup import tags
from mnemolog.client.importer.markup.blocks import Block, make_paragraph, render
from mnemolog.client.importer.markup.containers import LABEL_CHARACTERS, Container
from mnemolog.client.importer.markup.numbering import find_step_number, is_question, number_title

_ANCHOR = re.compile(r"\\?\{:? ?#[^{}]*+\}$")
"""`{#leave}` after a heading."""


@dataclass(slots=True, eq=False)
class Scope:
    """A heading, step or container label. If `is_apart` is true, its blocks are not joined with any others."""

    text: str
    kind: Literal["heading", "step", "label"]
    is_apart: bool = False
    level: int = 0

    @property
    def may_be_step(self) -> bool:
        """Whether this heading or label could be a step in a procedure."""
        if self.is_apart:
            return find_step_number(self.text) is not None
        return not tags.is_admonition(self.text)


Path = tuple[Scope, ...]
"""The scopes around a block, outermost first."""


@dataclass(slots=True)
class _Frame:
    """The state of an open container. Headings inside it cannot replace the first `fixed` scopes of `path`.

    `is_in_sequence` is true within a possible step or group of steps. `step_level` is the heading level of a group's
    steps, or 0 until the first one.
    """

    container: Container
    path: Path = ()
    fixed: int = 0
    is_in_sequence: bool = False
    step_level: int = 0
    step_count: int = 0


def place_blocks(blocks: Sequence[Block], title: Block | None) -> Iterator[tuple[Path, Node]]:
    """Yield each block with the scopes around it, skipping headings. `title` is the page's title heading."""
    outline = _Outline(blocks)
    for block, following in zip_longest(blocks, blocks[1:]):
        outline.enter(() if block is title else _list_containers(block, following))
        node = outline.add_heading(block, following) if block.node.type == "heading" else block.node
        if node is not None:
            yield outline.path, node


def read_heading(heading: Node) -> tuple[int, str]:
    """Return a heading's level and text."""
    return int(heading.tag[1]), _ANCHOR.sub("", render(heading)).rstrip(" :\uff1a")[:LABEL_CHARACTERS]


def is_lone_sentence(heading: Block, following: Block | None) -> bool:
    """Return whether a heading has no content but is a statement itself, such as `## Never share a key`."""
    level, name = read_heading(heading.node)
    return _is_bare(heading, following) and level > 1 and (" " in name or not name.isascii())


def find_common_path(paths: Sequence[Path]) -> Path:
    """Return the longest common prefix of the paths."""
    common = paths[0]
    for path in paths:
        while path[: len(common)] != common:
            common = common[:-1]
    return common


def _is_bare(heading: Block, following: Block | None) -> bool:
    return following is None or (following.node.type == "heading" and following.node.tag <= heading.node.tag)


def _list_containers(block: Block, following: Block | None) -> tuple[Container, ...]:
    """Return a block's containers, excluding any that only style a heading, such as `<div align="center">`."""
    containers = block.containers
    if block.node.type == "heading" and following is not None:
        while containers and containers[-1].name == "div" and containers[-1] not in following.containers:
            containers = containers[:-1]
    return containers


class _Outline:
    """Tracks the open containers and headings while a page is read from top to bottom."""

    def __init__(self, blocks: Sequence[Block]) -> None:
        containers = {container for block in blocks for container in block.containers}
        self._name_counts = Counter(container.name for container in containers)
        self._frames = [_Frame(Container("page", ""))]

    @property
    def path(self) -> Path:
        return self._frames[-1].path

    def enter(self, containers: Sequence[Container]) -> None:
        for depth, container in enumerate(containers, 1):
            if depth == len(self._frames) or self._frames[depth].container is not container:
                self._frames[depth:] = [self._open(container, self._frames[depth - 1])]
        del self._frames[len(containers) + 1 :]

    def _open(self, container: Container, outer: _Frame) -> _Frame:
        label = container.label
        is_unknown = not tags.is_independent(container.name) and not is_question(label)
        may_be_step = container.is_step or (is_unknown and self._name_counts[container.name] > 1)
        is_in_sequence = outer.is_in_sequence or may_be_step or container.has_steps

        path = outer.path
        if container.is_step:
            path += (Scope(label, "step"),)
        elif label:
            is_apart = not (is_unknown or is_in_step(path) or tags.is_admonition(label))
            path += (Scope(label, "label", is_apart),)
        return _Frame(container, path, len(path) if is_in_sequence else outer.fixed, is_in_sequence)

    def add_heading(self, heading: Block, following: Block | None) -> Node | None:
        """Start a heading's scope. If the heading has no content, return it as a paragraph instead."""
        frame = self._frames[-1]
        level, name = read_heading(heading.node)
        if level == 1 and frame.container.may_be_code:
            # The container may hold code, so treat this line as a comment rather than a heading.
            return make_paragraph(f"# {render(heading.node)}")

        kept_scopes = [scope for scope in frame.path[frame.fixed :] if scope.level < level]
        frame.path = (*frame.path[: frame.fixed], *kept_scopes)

        scope = Scope(name, "heading", is_apart=not frame.is_in_sequence, level=level)
        # Nextra uses the headings inside `<Steps>` as step titles.
        if frame.container.has_steps and frame.step_level in {0, level}:
            frame.step_level = level
            frame.step_count += 1
            scope = Scope(number_title(frame.step_count, name), "step", level=level)

        if self._heads_nothing(heading, following):
            return make_paragraph(scope.text)
        if name:
            frame.path += (scope,)
        return None

    def _heads_nothing(self, heading: Block, following: Block | None) -> bool:
        """Return whether a heading has no content, and should be kept as a paragraph so that its text is not lost."""
        depth = len(self._frames) - 1
        is_numbered = find_step_number(render(heading.node)) is not None
        if following is None:
            return depth > 0 or is_numbered or is_lone_sentence(heading, following)
        if following.containers[:depth] != heading.containers[:depth]:
            return True
        if any(not tags.is_independent(container.name) for container in following.containers[depth:]):
            return False  # The next block may be inside a step, whose heading can have any level.
        if is_numbered or self._frames[-1].is_in_sequence:
            return _is_bare(heading, following)
        return is_lone_sentence(heading, following)


def is_in_step(path: Path) -> bool:
    """Return whether a path is inside a step component."""
    return any(scope.kind == "step" for scope in path)
