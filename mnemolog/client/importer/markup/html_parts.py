"""Extract the visible content from the HTML that editors such as GitBook embed in Markdown."""

from __future__ import annotations

import html
import re

from mnemolog.client.importer.markup.scanning import Edit, find_indent, rewrite_prose, write_fence
from mnemolog.client.importer.markup.tags import list_attributes

_PRE = re.compile(r"<pre\b(?P<attributes>[^<>]*+)>(?P<code>(?:[^<]++|<(?!/?pre\b))*+)</pre>")
_TAG = re.compile(r"</?[a-z][^<>]*+>")
_HIDING = re.compile(r"hidden|display")
_DECORATION = re.compile(r"</?picture>|<source [^<>]*+>|<a [^<>]*+></a>|(?P<image><img [^<>]*+>)|(?P<space>&#x20;)")
"""Matches parts of icons, empty anchors and escaped spaces."""
_CELL = re.compile(r"<(?P<start>table|tr)\b|<(?P<cell>t[hd])\b(?P<attributes>[^<>]*+)>(?:[^<]++|<(?!/?t[hdr]\b))*+")


def fence_preformatted(text: str) -> str:
    """Convert each `<pre>` at the start of a line to a code fence."""
    return rewrite_prose(text, _PRE, _fence)


def _fence(pre: re.Match[str]) -> Edit | None:
    indent = find_indent(pre)
    # Skip elements with hidden content, which a fence would make visible.
    hides_text = "<!--" in pre[0] or any(map(_HIDING.search, _TAG.findall(pre[0])))
    if indent is None or hides_text or "```" in pre[0]:
        return None
    code = html.unescape(_TAG.sub("", pre["code"].replace("<br>", "\n")))
    return f"{write_fence(code, indent)}\n{indent}", pre.end()


def remove_decorations(text: str) -> str:
    """Remove empty anchors from a paragraph or heading, and replace icons with their descriptions."""
    return rewrite_prose(text, _DECORATION, _replace_decoration)


def _replace_decoration(decoration: re.Match[str]) -> Edit:
    if decoration["image"] and (description := dict(list_attributes(decoration[0])).get("alt")):
        return f"![{description}]", decoration.end()
    return " " if decoration["space"] else "", decoration.end()


def remove_hidden_columns(text: str) -> str:
    """Remove table columns whose header is `<th data-hidden>`."""
    hidden_columns: set[int] = set()
    column = 0

    def replace(tag: re.Match[str]) -> str:
        nonlocal column
        if tag["start"] == "table":
            hidden_columns.clear()
        column = 0 if tag["start"] else column + 1
        if tag["cell"] == "th" and "data-hidden" in tag["attributes"].split():
            hidden_columns.add(column)
        return "" if column in hidden_columns else tag[0]

    return _CELL.sub(replace, text)
