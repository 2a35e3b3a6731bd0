"""Wrap the code inside shortcodes in fences, so that it is not parsed as Markdown.

For example: {{< snippet lang="bash" >}} # a comment, not a heading {{< /snippet >}}
"""

from __future__ import annotations

import re
from itertools import islice

from mnemolog.client.importer.markup.scanning import Edit, find_indent, rewrite_prose, write_fence

_TAG = re.compile(r"\{(?:%-?|\{[<%]) *+(?P<closes>/ ?|end)?(?P<name>[\w./-]++)(?P<attributes>[^{}]*+)(?<=[%>])\}\}?")
"""Matches opening and closing tags such as Hugo's `{{< code lang="go" >}}` or Liquid's `{% codeblock %}`."""
_LANGUAGE = re.compile(r"""\b(?:(?:code)?lang(?:uage)?|syntax) ?[=:] ?["']?([\w+#-]++)""")
_HUMAN_LANGUAGE = re.compile(r"(?!sh|js|ts|go|py|rb|rs|kt|md|tf)[a-z]{2}(?:[-_]\w++)?")
"""Matches a locale such as `de` or `pt-BR`, but not a programming language such as `py`."""
_CODE_NAME = re.compile(r"code(?:[-_]?block)?|highlight|terminal|console|shell|command", re.IGNORECASE)
_MAX_INNER_TAGS = 20


def fence_code(text: str) -> str:
    """Add a fence inside each shortcode that contains code. The tags are kept, because they may have a label."""
    return rewrite_prose(text, _TAG, _fence_content)


def _fence_content(opening: re.Match[str]) -> Edit | None:
    closing = _find_closing(opening) if _opens_code(opening) else None
    if closing is None:
        return None

    code = opening.string[opening.end() : closing.start()]
    indent = find_indent(opening)
    if indent is None or "\n" not in code or "```" in code or "~~~" in code:
        return None
    return f"\n{indent}".join([opening[0], write_fence(code, indent), closing[0]]), closing.end()


def _opens_code(tag: re.Match[str]) -> bool:
    if tag["closes"]:
        return False
    if _CODE_NAME.fullmatch(tag["name"]):
        return True
    language = _LANGUAGE.search(tag["attributes"])
    return language is not None and not _HUMAN_LANGUAGE.fullmatch(language[1])


def _find_closing(opening: re.Match[str]) -> re.Match[str] | None:
    """Return a shortcode's closing tag, or None if it has no content or contains other containers."""
    for tag in islice(_TAG.finditer(opening.string, opening.end()), _MAX_INNER_TAGS):
        if tag["name"] == opening["name"]:
            return tag if tag["closes"] else None
        if tag["closes"]:
            return None
    return None
