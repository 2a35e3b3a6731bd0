"""Replace the tags of tabs, admonitions and other containers with their labels, and remove MDX code.

Wherever a container opens or closes, a *label line* lists the labels that now apply, each preceded by `LABEL_SIGN`. The
line starts with its own number, which the parser uses to look up the open containers. All syntaxes share one stack,
because pages nest them inside each other and across Markdown blocks.

For example, if `<Tab label="UK">` is a page's first tag, it becomes the line `LABEL_SIGN + "0" + NUMBER_SIGN + "UK"`.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from mnemolog.client.importer.markup import tags
from mnemolog.client.importer.markup.numbering import number_title
from mnemolog.client.importer.markup.scanning import Edit, rewrite_prose

# These control characters are first removed from the page, so that it cannot forge a label line.
LABEL_SIGN = "\x02"
NUMBER_SIGN = "\x03"
LABEL_CHARACTERS = 300
_MAX_DEPTH = 20  # Only track this many nested containers, dropping the outermost.
_MAX_FAILURES = 20  # Give up looking for closing delimiters after this many unclosed tags or expressions.
_MARGIN_CHARACTERS = 80  # how far `_find_margin` looks back
_MARKUP = re.compile(
    r"""
      (?P<script>^import\ (?:[\w*, ]*+(?:\{[^{}]*+\}\ from\ )?)(?:(?<=from\ )|(?<=import\ ))['"][^'"\n]++['"];?$)
    | (?P<export>^export\ (?:(?:const|let|var)\ \w++\ ?[=:]|(?:async\ )?function\ \w++\(|default\ |\{))
    | (?P<directive>(?<![^\s>])(?::{3,}+|///(?!/)|::(?=[a-z]|$)))       # :::note Title
    | (?P<tab>(?<![^\s>])===[+!]{0,2}\ (?="))                           # === "Title"
    | (?P<summary><summary\b[^<>]*+>)
    | (?P<element></?(?:[A-Z][\w.]*+|details|aside|div|section)(?=[\s/>]))
    | (?P<template>\{(?:%-?|\{[<%])(?:[^{}]|\{\{[^{}]*+\}\})*+(?<=[%>])\}\}?)   # {% tab %}, {{< tab >}}
    | (?P<expression>\{)
    | (?P<gap>\n{3,}+)
    """,
    re.MULTILINE | re.VERBOSE,
)
"""The start of each kind of markup. The group's name selects the handler in `_Rewriter.edit`.

"script" is `import Tabs from './tabs'`, "export" is `export const a =`, "element" is `<Tab` or `</div`, "expression" is
the brace that opens MDX code, and "gap" is two or more empty lines.
"""
_CLOSED_NAME = re.compile(r"(?:[<%] ?/ ?|\{%-? *+end)([\w.-]++(?:/[\w-]++)?)")
"""Captures the name in a closing tag such as `</Tab>`, `{{< /tab >}}` or `{% endtab %}`."""
_TEMPLATE = re.compile(r"(/ ?|end)?([\w./-]*+)(.*)", re.DOTALL)
"""Matches the content of a template tag, and captures the optional closing prefix, the name and the arguments."""
_DIRECTIVE = re.compile(r" *+(?:\{\.?(?:callout-)?)?([\w-]*+)\}?[ |]*+(.*)")
"""Matches the text after the colons: `note Title`, `note[Title]`, `{note} Title` or `{.callout-note title="Title"}`."""
_MARGIN = re.compile(r"[ \t>]*+(?:(?:[-*+]|\d{1,9}[.)]) ++)?")
"""Matches what can precede a block on its line: indentation, quote markers and a list marker."""
_SPACES = re.compile(r"[ \t]*+")
_SUMMARY = re.compile(r"((?:[^<]|<(?!/?summary))*+)</summary>")  # the text of a `<summary>`, and its end tag
_STRING = re.compile(r"""\{\s*+(?:"([^"]*+)"|'([^']*+)'|`([^`]*+)`)\s*+\}""")
"""Matches an MDX expression that contains only a string, such as `{"text"}`."""
_STEP = re.compile(r"(?:^|[._/-]|(?=S))(?i:step|step(?:s|per)?[._-]?item)$")
"""Matches step tags: Mintlify's `Step`, GitBook's `step`, `Steps.Item` or `TutorialStep`."""
_STEP_GROUP = re.compile(r"(?:steps|stepper)$", re.IGNORECASE)
_STEP_NUMBER = re.compile(r"""\b(?:stepNumber|number|step)=["'{]?(\d{1,3})\b""")
"""Matches an explicit step number, such as `stepNumber={4}`."""


@dataclass(slots=True, eq=False)
class Container:
    """A tab, admonition, step or similar element. `margin` is its tag's indentation, or None for inline tags.

    A tab group may define the labels of its tabs. A group of steps uses `last_step` to number them. `may_be_code` is
    set for Hugo's `{{< name >}}`, which may contain either code or Markdown.
    """

    name: str
    label: str
    margin: str | None = ""
    labels_by_value: dict[str, str] = field(default_factory=dict)
    next_labels: list[str] = field(default_factory=list)
    is_step: bool = False
    has_steps: bool = False
    last_step: int = 0
    may_be_code: bool = False


class LabelledPage(NamedTuple):
    """A page whose container tags have been replaced by label lines, and the open containers at each line."""

    text: str
    stacks: list[tuple[Container, ...]]


def label_containers(
    text: str, code_lines: Collection[int] = (), *, is_mdx: bool = False, by_paragraph: bool = False
) -> LabelledPage:
    """Replace container markup in a page, such as tabs or callouts, with lines that label the enclosed text.

    With `by_paragraph`, steps are unnumbered and a label may include a description.
    """
    text = text.replace(LABEL_SIGN, "").replace(NUMBER_SIGN, "")
    rewriter = _Rewriter(text, is_mdx=is_mdx, by_paragraph=by_paragraph)
    return LabelledPage(rewrite_prose(text, _MARKUP, rewriter.edit, code_lines), rewriter.stacks)


class _Rewriter:
    """Tracks the open containers while a page is rewritten from top to bottom.

    `edit` passes each match of `_MARKUP` to the method for its group, along with the margin from `_find_margin`. That
    method returns an `Edit`, or None to leave the match as it is.
    """

    def __init__(self, text: str, *, is_mdx: bool, by_paragraph: bool) -> None:
        self.stacks: list[tuple[Container, ...]] = []
        self._by_paragraph = by_paragraph
        self._page = Container("page", "")  # numbers the steps that are outside any container
        self._text = text
        self._is_mdx = is_mdx
        # Only tags that are closed somewhere on the page can open a container.
        self._closed_names = set(_CLOSED_NAME.findall(text))
        self._bare_lines = set(map(str.strip, text.split("\n")))
        self._stack: list[Container] = []
        self._margins_after_tags: dict[int, str] = {}
        """Remembers where block-level tags end, so that a tag that directly follows one also starts a block."""
        self._failures = 0

    def edit(self, match: re.Match[str]) -> Edit | None:
        # Collapse runs of blank lines, because two of them would end an admonition.
        replacements = {"script": "", "tab": "!!! tab ", "gap": "\n\n"}
        kind = str(match.lastgroup)
        margin = self._find_margin(match.start())
        if kind == "tab" and margin is None:
            return None
        if kind in replacements:
            return replacements[kind], match.end()

        readers = {
            "export": self._read_export,
            "directive": self._read_directive,
            "summary": self._read_summary,
            "element": self._read_element,
            "template": self._read_template,
            "expression": self._read_expression,
        }
        return readers[kind](match, margin)

    def _read_export(self, match: re.Match[str], _margin: str | None) -> Edit | None:
        end = self._find_script_end(match.start(), "\n")
        return ("\n", end) if end else None

    def _read_expression(self, match: re.Match[str], margin: str | None) -> Edit | None:
        """Replace an MDX string expression with its text, and remove standalone expressions.

        Inline expressions are kept, so that the sentence doesn't silently lose a word.
        """
        if not self._is_mdx:
            return None
        if string := _STRING.match(self._text, match.start()):
            return "".join(string.groups("")), string.end()

        end = None if margin is None else self._find_script_end(match.start(), "}")
        if end is None:
            return None
        return "" if self._ends_line(end) else self._text[match.start() : end], end

    def _read_directive(self, match: re.Match[str], margin: str | None) -> Edit | None:
        sign = match[0][0]
        if self._ends_line(match.end()):
            return self._close(sign, match.end())
        directive = None if margin is None else _DIRECTIVE.match(self._text, match.end())
        if directive is None:
            return None

        kind, title = directive.groups()
        if kind.endswith("-end"):  # `::: zone-end` of DocFX
            return self._close(sign, directive.end()) or ("", directive.end())
        # Handle one-line directives, and mkdocstrings' `::: package.module`.
        if title.endswith(":::") or title.startswith("."):
            text = title.rstrip(": ")
            is_prose = text and not text.startswith(".") and '="' not in text
            return f"{kind.capitalize()}: {text}" if is_prose else "", directive.end()
        # A directive without content, such as `::video[Tour]`.
        if match[0] in {"::", "///"} and match[0] not in self._bare_lines:
            return None

        container = Container(sign, _find_directive_label(kind, title), margin)
        self._number_step(container, kind, title)
        return self._open(container, directive.end())

    def _read_summary(self, match: re.Match[str], _margin: str | None) -> Edit | None:
        """Reopen the innermost container, normally `<details>`, with the text of its `<summary>` as the label."""
        summary = _SUMMARY.match(self._text, match.end())
        if summary is None or not self._stack:
            return None
        details = self._stack.pop()
        details.label = tags.strip_tags(summary[1]).lstrip("# ")
        return self._open(details, summary.end())

    def _read_element(self, match: re.Match[str], margin: str | None) -> Edit | None:
        name = match[0].lstrip("</")
        end = self._find_script_end(match.end(), ">")
        if end is None:
            return None
        if match[0].startswith("</"):
            return self._close(name, end) or ("", end)

        source = self._text[match.end() : end]
        if source.endswith("/>"):
            return self._read_empty_tag(name, source), end
        # A tag that is never closed is probably a placeholder or a type, as in `List<String>`.
        if name not in self._closed_names:
            self._failures += "<" in source
            return None
        return self._open_tag(name, source, margin, end)

    def _read_template(self, match: re.Match[str], margin: str | None) -> Edit | None:
        """Read a Liquid, Hugo or Markdoc tag. Inline tags are kept, because they may expand to part of a sentence."""
        closes, name, source = _TEMPLATE.findall(match[0].strip("{}<>%- \n"))[0]
        if closes:
            return self._close(name, match.end(), inline=match[0])

        if name in {"else", "elsif", "elif"} and self._stack and self._stack[-1].margin is not None:
            branch = self._stack.pop()
            label = f"if {tags.strip_tags(source)}" if source else f"not {branch.label}"
            return self._open(replace(branch, label=label), match.end())

        if name in self._closed_names and not source.endswith("/"):
            return self._open_template(match, name, source, margin)
        if margin is not None and self._ends_line(match.end()):
            return self._read_empty_tag(name, source), match.end()
        return None

    def _read_empty_tag(self, name: str, source: str) -> str:
        container = Container(name, tags.find_text(dict(tags.list_attributes(source))))
        self._number_step(container, name, source)
        return container.label

    def _open_template(self, match: re.Match[str], name: str, source: str, margin: str | None) -> Edit | None:
        """Open a template tag's container. A condition such as `{% if enterprise %}` is used as the label."""
        is_condition = name in {"if", "ifversion", "unless"}
        if margin is None or (is_condition and not self._ends_line(match.end())):
            # Keep the inline tag, but track it so that its end tag does not close an outer container.
            self._open(Container(name, "", None), match.end())
            return None
        if is_condition:
            return self._open(Container(name, " ".join([name, *source.split()]), margin), match.end())

        if not tags.list_attributes(source) and name in {"tab", "details", "hint", "notice"}:  # {% tab Germany %}
            source = f'"{source}"'
        edit = self._open_tag(name, source, margin, match.end())
        opened = self._stack[-1]
        opened.may_be_code = match[0].startswith("{{<") and not (opened.is_step or opened.has_steps)
        return edit

    def _open_tag(self, name: str, source: str, margin: str | None, end: int) -> Edit:
        if name.lower().endswith(("tabs", "tabpane")):
            return self._open(_make_tab_group(name, source, margin), end)

        # Ignore unnamed strings in JSX tags, because they belong to an expression rather than an attribute.
        attributes = {key: text for key, text in tags.list_attributes(source) if key or "{" not in source}
        label = tags.find_label(name, attributes)
        if self._stack:
            group = self._stack[-1]
            label = group.next_labels.pop() if group.next_labels else group.labels_by_value.get(label, label)

        container = Container(name, label, margin)
        self._number_step(container, name, source)
        is_before_words = not self._ends_line(end) and not self._text.startswith("<", end)
        if is_before_words and not container.label and not name.islower():
            container.margin = None  # Treat it as an inline element, such as a link at the start of a sentence.

        return self._open(container, end, tags.find_text(attributes, label))

    def _number_step(self, container: Container, name: str, source: str) -> None:
        """Prefix a step's label with the number that the site would show. Other containers are unchanged."""
        container.has_steps = bool(_STEP_GROUP.search(name))
        if self._by_paragraph or not _STEP.search(name):
            return

        parent = self._stack[-1] if self._stack else self._page
        group = next((outer for outer in reversed(self._stack) if outer.has_steps), parent)
        own_number = _STEP_NUMBER.search(source)
        group.last_step = int(own_number[1]) if own_number else group.last_step + 1
        container.is_step = True
        container.label = number_title(group.last_step, container.label)

    def _open(self, container: Container, end: int, description: str = "") -> Edit:
        """Open a container. Its description is moved into the content, as is an overly long label."""
        self._stack = [*self._stack[-_MAX_DEPTH:], container]
        text = f"{description} " if description else ""
        if container.margin is None:
            return f"{container.label}: {text}" if container.label else text, end

        if len(container.label) > LABEL_CHARACTERS:
            text = f"{container.label} {text}"
            container.label = container.label[:LABEL_CHARACTERS]
        line, end = self._write_labels(container.margin, end)
        if text and self._ends_line(end) and not self._by_paragraph:
            line += f"\n{container.margin}"
        return line + text, end

    def _close(self, name: str, end: int, inline: str = "") -> Edit | None:
        """Close the innermost container with this name, and any inside it. Inline tags are replaced with `inline`."""
        depths = [depth for depth, container in enumerate(self._stack) if container.name == name]
        if not depths:
            return None
        margin = self._stack[depths[-1]].margin
        del self._stack[depths[-1] :]
        if margin is None:
            return inline, end

        line, end = self._write_labels(margin, end)
        return f"\n{margin}\n{margin}{line}", end

    def _write_labels(self, margin: str, end: int) -> Edit:
        containers = tuple(container for container in self._stack if container.margin is not None)
        labels = LABEL_SIGN.join(container.label for container in containers if container.label)
        line = f"{LABEL_SIGN}{len(self.stacks)}{NUMBER_SIGN}{labels}"
        self.stacks.append(containers)

        spaces = _SPACES.match(self._text, end)
        end = spaces.end() if spaces else end
        self._margins_after_tags[end] = margin
        return line if self._ends_line(end) else f"{line}\n{margin}", end

    def _find_margin(self, position: int) -> str | None:
        """Return the indentation of the block that starts at a position, or None if the position is mid-sentence."""
        before = self._text[max(position - _MARGIN_CHARACTERS, 0) : position].rpartition("\n")[2]
        if _MARGIN.fullmatch(before):
            return re.sub(r"[^\t>]", " ", before)
        return self._margins_after_tags.get(position)

    def _find_script_end(self, start: int, ending: str) -> int | None:
        # Limit the number of failures, because each one scans the rest of the page.
        end = tags.find_script_end(self._text, start, ending) if self._failures < _MAX_FAILURES else None
        self._failures += end is None
        return end

    def _ends_line(self, position: int) -> bool:
        return self._text[position : position + 1] in {"", "\n"}


def _find_directive_label(kind: str, title: str) -> str:
    default = tags.find_label(kind, dict(tags.list_attributes(title)))
    if title.endswith("}"):
        title = title.rpartition("{")[0].strip()
    if title.startswith("[") and title.endswith("]"):
        title = title[1:-1]
    return tags.strip_tags(title) or default


def _make_tab_group(name: str, source: str, margin: str | None) -> Container:
    """Build a tab group, with labels from `values={[{label: 'UK', value: 'uk'}]}` or `items={['UK']}`."""
    attributes = tags.list_attributes(source)
    values = [text for key, text in attributes if key == "value"]
    labels = [text for key, text in attributes if key == "label"]
    items = [text for key, text in attributes if not key] if "items=" in source else []
    return Container(name, "", margin, dict(zip(values, labels, strict=False)), next_labels=items[::-1])
