"""Remove the comments of HTML, MDX, Obsidian, Liquid, Hugo and Jinja, which no reader of a page sees."""

from __future__ import annotations

import re
from collections.abc import Collection

from mnemolog.client.importer.markup.scanning import Edit, rewrite_prose

_DELIMITERS = {
    "html": (r"<!(?=--)", r"--!?>"),  # <!-- text -->
    "hugo": (r"\{\{-? ?/\*", r"\*/ ?-?\}\}"),  # {{/* text */}}
    "shortcode": (r"\{\{[<%] *+comment *+[>%]\}\}", r"\{\{[<%] *+/ ?comment *+[>%]\}\}"),
    "mdx": (r"\{\s*+/\*", r"\*/\s*+\}"),  # {/* text */}
    "obsidian": (r"%%", r"%%"),
    "liquid": (r"\{%-?\s*+comment\b", r"\{%-?\s*+(?:end|/)comment\s*+-?%\}"),
    "liquid_inline": (r"\{%-?\s*+#", r"%\}"),  # {% # text %}
    "jinja": (r"\{#-?\s", r"#\}"),  # {# text #}
    "link": (r"^\[(?://|comment)\]: (?:#|<>) ", r"(?m)$"),  # [//]: # (text)
    "script": (r"^<(?:script|style)[ >]", r"</(?:script|style)>"),
}
_OPENING = re.compile("|".join(f"(?P<{kind}>{pair[0]})" for kind, pair in _DELIMITERS.items()), re.MULTILINE)
_CLOSINGS = {kind: re.compile(pair[1]) for kind, pair in _DELIMITERS.items()}
_GAP = "\0"
_GAPS = re.compile(r"(?<! ) *+\0[\0 ]*+")
_LITERAL_PERCENTS = (re.compile(r"(?<=\d)%%(?!\w)"), re.compile(r"(?<!\S)%%\w"))
"""As in `50%% to 60%%` of a format string, and `%%time or %%bash` of a notebook."""


class VisibleText:
    """A page's `text` without its `comments`. It `is_cut` if a comment is never closed, and hides the rest."""

    def __init__(self, page: str, code_lines: Collection[int] = ()) -> None:
        self.comments: list[str] = []
        self.is_cut = False
        self._unclosed: set[str] = set()

        lines = rewrite_prose(page.replace(_GAP, ""), _OPENING, self._remove, code_lines).split("\n")
        # An empty line in a comment's place would divide its paragraph or table.
        self.text = "\n".join(_close_gaps(line) for line in lines if _GAP not in line or line.strip(f"{_GAP} \t>"))

    def _remove(self, opening: re.Match[str]) -> Edit | None:
        text, kind = opening.string, str(opening.lastgroup)
        closing = None if kind in self._unclosed else _CLOSINGS[kind].search(text, opening.end())
        starts = [delimiter.start() for delimiter in (opening, closing) if delimiter]
        if any(all(literal.match(text, start) for start in starts) for literal in _LITERAL_PERCENTS):
            return None

        if closing is None:
            self._unclosed.add(kind)
            if opening.start() and text[opening.start() - 1] != "\n":
                return None
            self.is_cut = True

        end = closing.end() if closing else len(text)
        self.comments.append(text[opening.start() : end])
        return _GAP, end


def _close_gaps(line: str) -> str:
    if _GAP not in line:
        return line
    indent = line[: len(line) - len(line.lstrip())]
    return indent + _GAPS.sub(lambda gap: " " if " " in gap[0] else "", line).strip()
