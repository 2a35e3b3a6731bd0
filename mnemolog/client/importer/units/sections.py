"""Pack each section's passages into units. Contexts include few shared memories, so each must be substantial.

1. Adjacent passages are combined up to 800 characters, and procedures up to 1,500.
2. If a section needs several units, each is marked as incomplete. This also covers steps that were not recognized.
3. Each row of a table is a unit, unless the table is part of a step.
4. A unit begins with the scopes that all its passages share. Other scopes are named in its body:

       Lost card: 1. Freeze: Use the app.
       Warning: This cannot be undone.
       2. Phone the bank.
       [Abroad: Dial +44 first.]

The stages are: blocks, passages (see `passages`), fragments, bundles of fragments that should stay together, and parts,
each of which becomes a unit. `outline` defines scopes and paths.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from operator import attrgetter, itemgetter
from typing import NamedTuple

from mnemolog.client.importer.markup import tags
from mnemolog.client.importer.markup.blocks import Block, render
from mnemolog.client.importer.markup.numbering import find_step_number, is_question
from mnemolog.client.importer.units.outline import Path, Scope, find_common_path, place_blocks
from mnemolog.client.importer.units.passages import PART_CHARACTERS, Passage, is_content, join_blocks, pass_leads
from mnemolog.client.importer.units.procedures import PlacedPassage, join_procedures
from mnemolog.client.importer.units.unit import Unit, name_part

_UNIT_CHARACTERS = 800


class _Fragment(NamedTuple):
    """A piece of text that is never split, such as a passage or table row."""

    position: int
    path: Path
    text: str
    is_in_procedure: bool
    is_row: bool


_Part = list[_Fragment]


def list_units(blocks: Sequence[Block], title: Block | None) -> list[Unit]:
    """Return a page's units, without the title from its front matter."""
    passages = _list_passages(blocks, title)
    join_procedures(passages)

    sections: defaultdict[Path, list[_Fragment]] = defaultdict(list)
    for fragment in _list_fragments(_pass_leads(passages)):
        sections[_find_section(fragment.path)].append(fragment)

    # A section may resume after a nested one, so the units are keyed by position to restore the page's order.
    units = {}
    for section, fragments in sections.items():
        for parts in _pack_section(fragments, len(section)):
            for number, part in enumerate(parts, 1):
                units[part[0].position] = _make_unit(part, name_part(number, len(parts)))
    return [units[position] for position in sorted(units)]


def _list_passages(blocks: Sequence[Block], title: Block | None) -> list[PlacedPassage]:
    """Return a page's passages without images and other markup, keeping the titles of image-only steps."""
    groups = []
    for path, placed_nodes in groupby(place_blocks(blocks, title), key=itemgetter(0)):
        groups.append((path, [Block((), node) for _, node in placed_nodes if is_content(render(node))]))
    shown_scopes = {scope for path, content in groups if content for scope in path}

    passages = []
    for path, content in groups:
        passages += [PlacedPassage(path, passage) for passage in join_blocks(content)]
        if path and path[-1] not in shown_scopes and path[-1].may_be_step:
            shown_scopes.add(path[-1])
            passages.append(PlacedPassage(path[:-1], Passage(path[-1].text)))
    return passages


def _pass_leads(passages: Sequence[PlacedPassage]) -> Iterator[PlacedPassage]:
    for _, group in groupby(passages, key=lambda placed: _list_headings(placed.path)):
        neighbours = list(group)
        for placed in neighbours:
            placed.passage.labels = tuple(scope.text for scope in _find_section(placed.path))
        kept = set(pass_leads([placed.passage for placed in neighbours]))
        yield from (placed for placed in neighbours if placed.passage in kept)


def _list_fragments(passages: Iterator[PlacedPassage]) -> list[_Fragment]:
    fragments: list[_Fragment] = []
    for placed in passages:
        is_in_step = placed.is_in_procedure and not any(map(_may_be_chapter, _list_headings(placed.path)))
        has_rows = placed.passage.is_table and not is_in_step
        if has_rows:
            texts = placed.passage.list_bodies()
        else:
            texts = ["\n".join(lines).lstrip("\n") for lines in placed.passage.split()]
        for text in texts:
            fragments.append(_Fragment(len(fragments), placed.path, text, placed.is_in_procedure, has_rows))
    return fragments


def _may_be_chapter(heading: Scope) -> bool:
    """Return whether a heading may be a numbered chapter, such as "3. Limits", rather than an explicit step.

    Tables in chapters are split by row, unlike those under a heading such as "Step 3: Grant these rights".
    """
    number = find_step_number(heading.text)
    return not heading.is_apart and number is not None and not number.word


def _find_section(path: Path) -> Path:
    while path and not path[-1].is_apart:
        path = path[:-1]
    return path


def _list_headings(path: Path) -> list[Scope]:
    headings = []
    for scope in path:
        if scope.kind == "step":
            break
        if scope.kind == "heading":
            headings.append(scope)
    return headings


def _pack_section(fragments: Sequence[_Fragment], depth: int) -> Iterator[list[_Part]]:
    parts: list[_Part] = []
    for bundle in _list_bundles(fragments, depth):
        if len(bundle) == 1 and bundle[0].is_row:
            yield [bundle]
        elif parts and _can_join(parts[-1], bundle):
            parts[-1] += bundle
        elif parts and _begins_with_question(parts[0]) and _begins_with_question(bundle):
            # Keep FAQ entries independent, rather than numbering them as parts of one text.
            yield parts
            parts = [bundle]
        else:
            parts.append(bundle)
    yield parts


def _list_bundles(fragments: Sequence[_Fragment], depth: int) -> Iterator[_Part]:
    """Yield the largest groups that fit in a unit: a whole procedure, a step or container, or a single fragment."""
    for is_procedure, group in groupby(fragments, key=attrgetter("is_in_procedure")):
        run = list(group)
        if _fits(run) and (is_procedure or not _has_row(run)):
            yield run
            continue

        for scope, members in groupby(run, key=lambda fragment: fragment.path[depth : depth + 1]):
            bundle = list(members)
            if scope and _fits(bundle) and not _has_row(bundle):
                yield bundle
            else:
                yield from ([fragment] for fragment in bundle)


def _can_join(part: _Part, bundle: _Part) -> bool:
    return _fits(part + bundle) and _list_headings(_find_path(part)) == _list_headings(_find_path(bundle))


def _fits(part: _Part) -> bool:
    has_steps = any(fragment.is_in_procedure for fragment in part)
    scopes = {scope for fragment in part for scope in fragment.path if not scope.is_apart}
    size = sum(len(fragment.text) + len("\n\n") for fragment in part) + sum(len(scope.text) for scope in scopes)
    return size <= (PART_CHARACTERS if has_steps else _UNIT_CHARACTERS)


def _has_row(part: _Part) -> bool:
    return any(fragment.is_row for fragment in part)


def _begins_with_question(part: _Part) -> bool:
    return not part[0].is_in_procedure and is_question(part[0].text.partition("\n")[0])


def _find_path(part: _Part) -> Path:
    return find_common_path([fragment.path for fragment in part])


def _make_unit(part: _Part, part_name: str) -> Unit:
    path = _find_path(part)
    headings = tuple(_name_heading(scope) for scope in path if scope.kind != "label")
    labels = tuple(scope.text for scope in path if scope.kind == "label")
    body = _write_body(part, len(path))
    paragraphs = _write_paragraphs(part, len(path))
    return Unit("", headings, f"{part_name}\n{body}" if part_name else body, containers=labels, paragraphs=paragraphs)


def _write_paragraphs(part: _Part, depth: int) -> tuple[str, ...]:
    """Split a part's text into paragraphs, keeping each procedure and nested scope in one piece."""
    groups = [part[:1]]
    for previous, fragment in pairwise(part):
        shares_scope = len(_find_path([previous, fragment])) > depth
        if shares_scope or (previous.is_in_procedure and fragment.is_in_procedure):
            groups[-1].append(fragment)
        else:
            groups.append([fragment])
    return tuple(_write_body(group, depth) for group in groups)


def _name_heading(scope: Scope) -> str:
    """Return a scope's text. A step without a title, such as "2.", becomes "Step 2"."""
    number = scope.text.removesuffix(".")
    return f"Step {number}" if scope.kind == "step" and number.isdecimal() else scope.text


def _write_body(part: _Part, depth: int) -> str:
    texts = []
    for scopes, group in groupby(part, key=lambda fragment: fragment.path[depth : depth + 1]):
        if scopes:
            texts.append(_name_scope(scopes[0], _write_body(list(group), depth + 1)))
        else:
            texts += [fragment.text for fragment in group]
    separator = "\n" if all(fragment.is_in_procedure for fragment in part) else "\n\n"
    return separator.join(texts)


def _name_scope(scope: Scope, body: str) -> str:
    text = f"{scope.text} {body}" if scope.text.endswith((".", ":")) else f"{scope.text}: {body}"
    # Prompts have no line breaks, so use brackets to show where a label such as "Germany" stops applying.
    return f"[{text}]" if scope.kind == "label" and not tags.is_admonition(scope.text) else text
