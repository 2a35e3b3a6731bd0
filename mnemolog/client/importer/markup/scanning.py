"""Rewrite a page, skipping its code. This runs before parsing, because comments and tags can span Markdown blocks."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection

Edit = tuple[str, int]
"""The replacement text, and the end position of the text that it replaces."""

_CODE = re.compile(
    r"^[ \t>]*+(?:(?:[-*+]|\d{1,9}[.)]) ++)?(?P<fence>`{3,}+(?=[^`\n]*+$)|~{3,}+)(?P<info>.*)"
    r"|(?P<highlight>\{(?:%|\{<) ?highlight [^{}\n]*+\}\}?$)|(?P<span>`++)|\\[`<{%\\]",
    re.MULTILINE,
)
"""Matches the start of a fence, a Jekyll or Hugo `highlight` block, a code span, or an escaped character."""
_FENCE_END = re.compile(r"^[ \t>]*+(`{3,}+|~{3,}+)$|\n\n(?=[^\s`~])", re.MULTILINE)
"""Matches a closing fence, or the end of a list or quote that contains an unclosed fence."""
_HIGHLIGHT_END = re.compile(r"\{% ?endhighlight ?%\}|\{\{< ?/ ?highlight ?>\}\}|\Z")
_SPAN_END = re.compile(r"`++|\n[ \t>]*+(?:\n|[-*+|#] |\d{1,9}\. |<!--|```)")
"""Matches backticks or the start of the next block, which a code span cannot cross."""
_SPAN_CHARACTERS = 1_000
_MAX_INDENT = 80


def rewrite_prose(
    text: str, pattern: re.Pattern[str], edit: Callable[[re.Match[str]], Edit | None], code_lines: Collection[int] = ()
) -> str:
    """Apply `edit` to each match outside code. `code_lines` gives the zero-based line numbers of indented code."""
    pieces = []
    position = line = 0

    # Handle the next code block or match, whichever comes first. Search results are reused until the position passes
    # them, to avoid rescanning the page for every match.
    code, match = _CODE.search(text), pattern.search(text)
    while first := min(filter(None, (code, match)), key=re.Match.start, default=None):
        line += text.count("\n", position, first.start())
        change = None
        if line not in code_lines:
            change = _read_code(first) if first is code else edit(first)

        replacement, end = change or (first[0], first.end())
        pieces += [text[position : first.start()], replacement]
        line += text.count("\n", first.start(), end)
        position = end

        if code and code.start() < position:
            code = _CODE.search(text, position)
        if match and match.start() < position:
            match = pattern.search(text, position)
    return "".join(pieces) + text[position:]


def unwrap_mdx_blocks(text: str) -> str:
    """Remove the fences named `mdx-code-block`, whose content Docusaurus renders as part of the page."""
    pieces = []
    copied_until = position = 0
    while code := _CODE.search(text, position):
        position = code.end()
        if code["fence"]:
            content_end, position = _find_fence_end(code)
            if code["info"] == "mdx-code-block":
                pieces += [text[copied_until : code.start()], text[code.end() : content_end]]
                copied_until = position
    return "".join(pieces) + text[copied_until:]


def find_indent(match: re.Match[str]) -> str | None:
    """Return the indentation before a match, or None if the match does not start its line."""
    before = match.string[max(match.start() - _MAX_INDENT, 0) : match.start()].rpartition("\n")[2]
    return None if before.strip() else before


def write_fence(code: str, indent: str) -> str:
    """Wrap code in a fence, indenting every line but the first, which the caller indents.

    Inside a list item, the input lines may be indented less than `indent`.
    """
    lines = [line.removeprefix(indent) for line in code.rstrip().lstrip("\n").split("\n")]
    return f"\n{indent}".join(["```", *lines, "```"])


def _read_code(start: re.Match[str]) -> Edit | None:
    """Return an edit that skips the code at a `_CODE` match, or None for an escape or unpaired backtick.

    The code stays unchanged, except that `highlight` tags become a fence.
    """
    text = start.string
    if start["fence"]:
        _, end = _find_fence_end(start)
        return text[start.start() : end], end

    if start["highlight"] and (closing := _HIGHLIGHT_END.search(text, start.end())):
        return f"````{text[start.end() : closing.start()]}````", closing.end()

    if start["span"]:
        for closing in _SPAN_END.finditer(text, start.end(), start.end() + _SPAN_CHARACTERS):
            if closing[0] == start[0]:
                return text[start.start() : closing.end()], closing.end()
            if closing[0].startswith("\n"):
                break
    return None


def _find_fence_end(start: re.Match[str]) -> tuple[int, int]:
    """Return the span of the closing fence. A fence that is indented four more spaces is part of the code."""
    indent = start.start("fence") - start.start()
    is_nested = indent > 1 and start.string.startswith(("\n  ", "\n>"), start.end())
    for closing in _FENCE_END.finditer(start.string, start.end()):
        fence = closing[1]
        if fence and fence.startswith(start["fence"]) and len(closing[0]) - len(fence) < indent + 4:
            return closing.span()
        if not fence and is_nested:
            # The list or quote has ended, which closes the fence without a closing line.
            return closing.start(), closing.start()
    return len(start.string), len(start.string)
