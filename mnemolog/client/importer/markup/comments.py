"""Remove invisible content: hidden elements, and HTML, MDX, Obsidian, Liquid, Hugo and Jinja comments."""

from __future__ import annotations

import re
from collections.abc import Collection

from mnemolog.client.importer.markup.scanning import Edit, rewrite_prose

_HIDDEN_ELEMENT = (
    # The tag's name, unless it is a void element.
    r"<(?!(?:img|input|br|hr|link|meta|source|embed|col)\b)(?P<tag>[a-z][a-z\d]*+)(?=\s)"
    # Other attributes. A quoted value is skipped whole, so that `title="a hidden fee"` does not count.
    r"""(?>(?:[^<>"']|"[^<>"]*+"|'[^<>']*+'){0,300}?\s"""
    # The attribute or style that hides the element, and the rest of the tag unless it is self-closing.
    r"""(?:hidden(?=[\s>]|=["'{]?(?:hidden|true)|=""|='')"""
    r"""|style=["'{][^<>=?]{0,300}?(?<![\w-])(?:display: ?["']?none|visibility: ?["']?hidden)))[^<>]*+(?<!/)>"""
)
"""Matches the start tag of a hidden, non-void element, such as `<div hidden>` or `<span style="display: none">`."""
_DELIMITERS = {
    "html": (r"<!(?=--)", r"--!?>"),  # <!-- text -->
    "hugo": (r"\{\{-? ?/\*", r"\*/ ?-?\}\}"),  # {{/* text */}}
    # Hugo's {{< comment >}} text {{< /comment >}}
    "shortcode": (r"\{\{[<%] *+comment *+[>%]\}\}", r"\{\{[<%] *+/ ?comment *+[>%]\}\}"),
    "mdx": (r"\{\s*+/\*", r"\*/\s*+\}"),  # {/* text */}
    "obsidian": (r"%%", r"%%"),  # %% text %%
    "liquid": (r"\{%-?\s*+comment\b", r"\{%-?\s*+(?:end|/)comment\s*+-?%\}"),  # {% comment %} text {% endcomment %}
    "liquid_inline": (r"\{%-?\s*+#", r"%\}"),  # {% # text %}
    "jinja": (r"\{#-?\s", r"#\}"),  # {# text #}
    "link": (r"^\[(?://|comment)\]: (?:#|<>) ", r"(?m)$"),  # [//]: # (text)
    "script": (r"^ *+<(?:script|style)[ >]", r"</(?:script|style)>"),
    "element": (_HIDDEN_ELEMENT, r"<(/?)([a-z][a-z\d]*+)[^<>]*+(?<!/)>"),
}
"""The opening and closing patterns for each kind.

The closing pattern for "element" matches any tag, to track nesting.
"""
_OPENING = re.compile("|".join(f"(?P<{kind}>{pair[0]})" for kind, pair in _DELIMITERS.items()), re.MULTILINE)
_CLOSINGS = {kind: re.compile(pair[1]) for kind, pair in _DELIMITERS.items()}
_GAP = "\0"
"""A placeholder for a removed comment, until `_close_gaps` tidies the surrounding spaces."""
_GAPS = re.compile(r"(?<! ) *+\0[\0 ]*+")
_LITERAL_PERCENTS = (re.compile(r"(?<=\d)%%(?!\w)"), re.compile(r"(?<!\S)%%\w"))
"""Matches literal percent signs, as in the format string `50%% to 60%%` or the notebook command `%%time`."""


class VisibleText:
    """Strips the comments from a page. `is_cut` is true if an unclosed comment hides the rest of it."""

    def __init__(self, page: str, code_lines: Collection[int] = ()) -> None:
        self.comments: list[str] = []
        self.is_cut = False
        self._unclosed: set[str] = set()  # kinds with no closing delimiter in the rest of the page

        lines = rewrite_prose(page.replace(_GAP, ""), _OPENING, self._remove, code_lines).split("\n")
        # Drop lines that held only a comment, because a blank line would split a paragraph or table.
        self.text = "\n".join(_close_gaps(line) for line in lines if _GAP not in line or line.strip(f"{_GAP} \t>"))

    def _remove(self, opening: re.Match[str]) -> Edit | None:
        text, kind = opening.string, str(opening.lastgroup)
        closing = None if kind in self._unclosed else _find_closing(opening, kind)
        starts = [delimiter.start() for delimiter in (opening, closing) if delimiter]
        if any(all(literal.match(text, start) for start in starts) for literal in _LITERAL_PERCENTS):
            return None

        if closing is None:
            self._unclosed.add(kind)
            # An unclosed comment hides the rest of the page only if it begins a line.
            if opening.start() and text[opening.start() - 1] != "\n":
                return None
            self.is_cut = True

        end = closing.end() if closing else len(text)
        self.comments.append(text[opening.start() : end])
        return _GAP, end


def _find_closing(opening: re.Match[str], kind: str) -> re.Match[str] | None:
    candidates = _CLOSINGS[kind].finditer(opening.string, opening.end())
    if kind != "element":
        return next(candidates, None)

    depth = 1
    for tag in candidates:
        if tag[2] == opening["tag"]:
            depth += -1 if tag[1] else 1  # Group 1 is the slash of an end tag, and group 2 the name.
        if depth == 0:
            return tag
    return None


def _close_gaps(line: str) -> str:
    """Collapse each run of gaps and spaces to one space, or remove it if it has no spaces. Indentation is kept."""
    if _GAP not in line:
        return line
    indent = line[: len(line) - len(line.lstrip())]
    return indent + _GAPS.sub(lambda gap: " " if " " in gap[0] else "", line).strip()
