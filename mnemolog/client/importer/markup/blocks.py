"""Parse a page into its visible blocks, each with the labels of its enclosing containers.

A *container* is an element such as a tab or admonition, and its *label* is its title. `containers.py` first replaces
container tags with *label lines*, which a rule in this module turns into markdown-it tokens.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from markdown_it import MarkdownIt
from markdown_it.common.utils import normalizeReference
from markdown_it.rules_block import StateBlock, html_block
from markdown_it.token import Token
from markdown_it.tree import SyntaxTreeNode as Node
from mdit_py_plugins.admon import admon_plugin
from mdit_py_plugins.deflist import deflist_plugin

from mnemolog.client.importer.markup.comments import VisibleText
from mnemolog.client.importer.markup.containers import (
    LABEL_CHARACTERS,
    LABEL_SIGN,
    NUMBER_SIGN,
    Container,
    label_containers,
)
from mnemolog.client.importer.markup.html_parts import remove_decorations, remove_hidden_columns
from mnemolog.client.importer.markup.scanning import unwrap_mdx_blocks

_CONTAINER = re.compile(r'^ {0,3}(?:<(?:[A-Z][a-z]|details|div|aside|section)|\{\{[<%]|\{% ?tab|=== ")', re.MULTILINE)
"""Indicates that a page uses indentation for nesting rather than for code."""
_CALLOUT = re.compile(r"\A\[!([\w-]++)[^\]\n]*+\][+-]? *+(.*)\n?")
"""Matches `[!warning] Title`, which starts a callout in Obsidian and on GitHub."""
_TIGHT_HEADING = re.compile(r"(#{1,6})([^\W\d_].*[^.\n])")
"""Matches a heading without a space, such as `##Salary`, which older renderers accept."""
_REFERENCE = re.compile(r"\[([^\[\]]+)\](?![(\[])")
"""Matches a reference link such as `[the form]`, whose URL may be defined elsewhere on the page."""
_HTML_LINK = re.compile(r'<a [^<>]{0,500}href="((?:https?|mailto):[^"<>]*)"[^<>]*>([^<>]*)')
"""Matches `<a href="https://example.org">the form`, and captures the URL and the link text."""
_HTML_TAG = re.compile(r"<!--.*?(?:-->|$)|</?[a-z][^<>]*>", re.DOTALL | re.IGNORECASE)
_LINE_NUMBER = re.compile(rf"(?<={LABEL_SIGN})\d++{NUMBER_SIGN}")  # the number that begins a label line
_HEADING_CHARACTERS = 80


class Block(NamedTuple):
    """A Markdown block, such as a paragraph or table, and the containers around it (outermost first)."""

    labels: tuple[str, ...]
    node: Node
    containers: tuple[Container, ...] = ()

    @property
    def may_be_code(self) -> bool:
        """Whether the block is directly inside a shortcode that may contain code."""
        return bool(self.containers) and self.containers[-1].may_be_code


def _parse_label_line(state: StateBlock, line: int, _end: int, silent: bool) -> bool:  # noqa: FBT001 -- markdown-it's call
    """A markdown-it block rule that turns a label line (see `containers`) into a `labels` token.

    With `silent`, the parser only checks whether the rule matches. `bMarks` and `eMarks` give each line's start and
    end, and `tShift` gives its indentation.
    """
    if not _is_label_line(state, line):
        return False
    if not silent:
        state.push("labels", "", 0).content = state.src[state.bMarks[line] + state.tShift[line] : state.eMarks[line]]
        state.line = line + 1
    return True


def _parse_html(state: StateBlock, line: int, end: int, silent: bool) -> bool:  # noqa: FBT001 -- markdown-it's call
    """Parse a block of HTML, which also ends at a label line."""
    is_html = html_block(state, line, end, silent)
    if is_html and not silent:
        for inner in range(line + 1, state.line):
            if _is_label_line(state, inner):
                state.tokens.pop()
                return html_block(state, line, inner, silent)
    return is_html


def _is_label_line(state: StateBlock, line: int) -> bool:
    return state.src.startswith(LABEL_SIGN, state.bMarks[line] + state.tShift[line])


def _make_parser() -> MarkdownIt:
    """Return a parser that only handles blocks, so that inline Markdown is left unchanged."""
    parser = MarkdownIt("commonmark", {"maxNesting": 100}).enable("table").disable("inline").use(admon_plugin)
    parser.use(deflist_plugin)
    # Both rules can interrupt these block types without a preceding blank line.
    interrupted = ["paragraph", "reference", "blockquote"]
    parser.block.ruler.before("table", "labels", _parse_label_line, {"alt": interrupted})
    parser.block.ruler.at("html_block", _parse_html, {"alt": interrupted})
    return parser


_PARSER = _make_parser()
_NESTING_PARSER = _make_parser().disable("code")
"""A parser for pages that use indentation for nesting, which does not treat indented lines as code."""


def remove_comments(text: str, *, is_mdx: bool = False) -> VisibleText:
    """Remove a page's comments, except inside code."""
    text = unwrap_mdx_blocks(text)
    return VisibleText(text, _find_code_lines(text, is_mdx=is_mdx))


def parse_blocks(text: str, *, is_mdx: bool = False, by_paragraph: bool = False) -> list[Block]:
    """Parse a page whose comments have been removed. Reference links are resolved to their URLs."""
    parser = _NESTING_PARSER if is_mdx or _CONTAINER.search(text) else _PARSER
    environment: dict[str, Any] = {"references": {}}
    page = label_containers(text, _find_code_lines(text, is_mdx=is_mdx), is_mdx=is_mdx, by_paragraph=by_paragraph)
    tokens = parser.parse(page.text, environment)
    if not by_paragraph:
        _simplify_html(tokens)

    def add_address(link: re.Match[str]) -> str:
        target = environment["references"].get(normalizeReference(link[1]))
        return f"{link[0]}({target['href']})" if target else link[0]

    labels: list[str] = []
    for token in tokens:
        if token.type == "inline":
            token.content = _REFERENCE.sub(add_address, token.content)
        elif token.type == "labels":
            number, _, line = token.content.removeprefix(LABEL_SIGN).partition(NUMBER_SIGN)
            previous_labels, labels = labels, list(filter(None, line.split(LABEL_SIGN)))
            # "opened" is the label that this line adds, or "" if it adds none.
            token.meta = {
                "labels": tuple(labels),
                "opened": labels[-1] if labels != previous_labels[: len(labels)] else "",
                "containers": page.stacks[int(number)] if number.isdecimal() else (),
            }
    return list(_flatten(Node(tokens).children, (), ()))


def _simplify_html(tokens: Iterable[Token]) -> None:
    for token in tokens:
        if token.type == "inline":
            token.content = remove_decorations(token.content)
        elif token.type == "html_block":
            token.content = remove_hidden_columns(token.content)


def _find_code_lines(text: str, *, is_mdx: bool) -> set[int]:
    """Return the zero-based line numbers of indented code, unless the page uses indentation for nesting."""
    if is_mdx or _CONTAINER.search(text) or not ("    " in text or "\t" in text):
        return set()
    spans = [token.map for token in _PARSER.parse(text) if token.type == "code_block" and token.map]
    return {line for span in spans for line in range(*span)}


def _flatten(nodes: Iterable[Node], outer_labels: tuple[str, ...], outer: tuple[Container, ...]) -> Iterator[Block]:
    labels, containers = outer_labels, outer
    unused_label = ""
    for node in nodes:
        if node.type != "labels":
            unused_label = ""
            block = Block(labels, node, containers)
            yield from _open_definitions(block) if node.type == "dl" else _open_admonition(block)

        # Label lines can be nested inside a node such as a list. Apply the last one to the nodes that follow.
        for label_line in (inner for inner in node.walk() if inner.type == "labels"):
            labels = tuple(dict.fromkeys((*outer_labels, *label_line.meta["labels"])))
            containers = tuple(dict.fromkeys((*outer, *label_line.meta["containers"])))
        if unused_label and unused_label not in labels:
            yield Block(labels, make_paragraph(unused_label), containers)
            unused_label = ""
        if node.type == "labels":
            unused_label = node.meta["opened"] or unused_label


def _open_definitions(definitions: Block) -> Iterator[Block]:
    term = ""
    for node in definitions.node.children:
        if node.type == "dt":
            term = render(node)
        else:
            yield from _label_blocks(node.children, Container("definition", term), definitions)


def _open_admonition(block: Block) -> list[Block]:
    node = block.node
    children = node.children
    is_quote = node.type == "blockquote" and children and children[0].type == "paragraph"
    callout = _CALLOUT.match(children[0].children[0].content) if is_quote else None
    if callout:
        label = _name_callout(callout)
        children = [make_paragraph(callout.string[callout.end() :]), *children[1:]]
    elif node.type == "admonition":
        label = node.content
        children = [child for child in children if child.type != "admonition_title"]
    else:
        return [block._replace(node=_recognize_heading(node))]
    return _label_blocks(children, Container("admonition", label), block)


def _label_blocks(children: list[Node], container: Container, parent: Block) -> list[Block]:
    label = container.label
    if len(label) > LABEL_CHARACTERS or not any(map(render, children)):
        return list(_flatten([make_paragraph(label), *children], parent.labels, parent.containers))
    labels = (*parent.labels, label) if label else parent.labels
    return list(_flatten(children, labels, (*parent.containers, container)))


def _name_callout(callout: re.Match[str]) -> str:
    return callout[2] or callout[1].capitalize()


def make_paragraph(text: str) -> Node:
    """Return a paragraph node that contains this text without parsing it."""
    opening, inline, closing = _PARSER.parse("text")
    return Node([opening, inline.copy(content=text), closing]).children[0]


def _recognize_heading(block: Node) -> Node:
    """Convert a paragraph such as `##Salary` to a heading. `#help` and `#1` are not headings."""
    heading = _TIGHT_HEADING.fullmatch(render(block)) if block.type == "paragraph" else None
    if heading is None or (heading[1] == "#" and heading[2][0].islower()) or len(heading[2]) > _HEADING_CHARACTERS:
        return block
    return Node(_PARSER.parse(f"{heading[1]} {heading[2]}")).children[0]


def find_first_step(block: Node) -> int | None:
    """Return a numbered list's first number, or None for other blocks."""
    return int(block.attrs.get("start", 1)) if block.type == "ordered_list" else None


def list_pieces(block: Node) -> list[str]:
    """Return the items of a list, the rows of a table, or else the block's text."""
    if block.type == "table":
        return _render_rows(block)
    if not block.type.endswith("_list"):
        return [render(block)]

    items = list(map(render, block.children))
    first_step = find_first_step(block)
    if first_step is None:
        return [f"- {item}" for item in items if item]
    return [f"{number}. {item}".strip() for number, item in enumerate(items, first_step)]


def _render_rows(table: Node) -> list[str]:
    """Return each row with its column names, as in `Country: UK | Days: 25`, or the header if there are no rows."""
    names, *rows = ([render(cell) for cell in row.children] for part in table.children for row in part.children)
    if not rows:
        return [" | ".join(filter(None, names))]
    return [
        " | ".join(f"{name}: {cell}" if name else cell for name, cell in zip(names, row, strict=True) if cell)
        for row in rows
        if any(row)
    ]


def render(node: Node) -> str:
    """Return a block's text. Nested lists are put in brackets, because prompts have no line breaks."""
    match node.type:
        case "inline" | "code_block":
            text = _CALLOUT.sub(lambda callout: f"{_name_callout(callout)}:\n", node.content).strip()
        case "fence":  # Drop empty code blocks, which come from stray closing fences.
            code = node.content.strip("\n")
            text = f"{node.markup}{node.info}\n{code}\n{node.markup}" if code else ""
        case "html_block":
            cells = re.sub(r"</t[dh]>", " | ", _HTML_LINK.sub(r"\2 (\1)", node.content)).replace("</tr>", " ; ")
            text = " ".join(html.unescape(_HTML_TAG.sub(" ", cells)).split())
        case "bullet_list" | "ordered_list":
            text = "[" + "\n".join(list_pieces(node)) + "]"
        case "table":
            text = "\n".join(_render_rows(node))
        case "labels":
            text = f"{node.meta['opened']}:" if node.meta["opened"] else ""
        case "admonition_title":
            text = f"{render(node.children[0])}:"
        case _:
            text = "\n".join(filter(None, map(render, node.children)))
    # An over-indented label line is parsed as part of the previous paragraph.
    return _LINE_NUMBER.sub("", text).replace(LABEL_SIGN, " ")
