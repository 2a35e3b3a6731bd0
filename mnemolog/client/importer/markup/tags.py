"""Parse component and template tags, to find where they end and which attributes are visible."""

from __future__ import annotations

import html
import re

_SCRIPT_TOKEN = re.compile(
    r"""(?<!\\)"(?:\\.|[^"\\\n])*+"|(?<![\w\\])'(?:\\.|[^'\\\n])*+'|(?<!\\)`(?:\\[\s\S]|[^`\\])*+`"""
    r"""|="[^"]*+"|[{}\[\]>]|\n(?=\n\S)|\Z"""
)
"""Matches a JavaScript or JSX string, a bracket, or the end of a block."""
_ATTRIBUTE = re.compile(r"""(?:(?<![\w-])([\w-]++) ?[=:] ?\{?)?(?:"([^"]*+)"|'([^']*+)'|`([^`]*+)`)""")
"""Matches `label="Germany"`, `label={'Germany'}`, `label: "Germany"`, or an unnamed value."""
_TAG = re.compile(r"(`[^`]*+`)|</?[A-Za-z][^<>]*+>")  # a tag, or a code span to preserve (group 1)
# The attributes that can label a container, in order of preference. "" is an unnamed value.
_TITLES = ("label", "title", "header", "heading", "summary", "question", "caption", "tabname", "tab")
_NAMES = ("name", "", "value", "path", "query", "body")
_TEXTS = (*_TITLES, "subtitle", "description", "text", "content", "answer", "message")
_ADMONITIONS = frozenset(
    ("note", "tip", "info", "hint", "important", "attention", "caution", "warning", "danger", "error", "deprecated")
)
"""The admonition types that Docusaurus, Sphinx and GitHub use as default titles."""
_INDEPENDENT = re.compile(
    r"tab|accordion|details|expand|collapse|collapsible|toggle|faq|admonition|callout|alert|notice|aside"
    r"|definition|field|update|^(?:if|ifversion|unless|raw|div|section|columns?|[:/])$",
    re.IGNORECASE,
)
"""Matches the names of containers that are not steps, such as `TabItem` and `ParamField`.

The names `:` and `/` represent directives.
"""


def find_script_end(text: str, start: int, ending: str) -> int | None:
    """Return the position after the first `ending` that is not inside a JavaScript string or brackets."""
    depth = 0
    for token in _SCRIPT_TOKEN.finditer(text, start):
        depth += (token[0] in {"{", "["}) - (token[0] in {"}", "]"})
        if depth <= 0 and (token[0] or "\n") == ending:
            return token.end()
    return None


def list_attributes(source: str) -> list[tuple[str, str]]:
    """Return a tag's quoted values as (lowercase name, value) pairs."""
    return [(name.lower(), strip_tags("".join(values))) for name, *values in _ATTRIBUTE.findall(source)]


def find_label(name: str, attributes: dict[str, str]) -> str:
    """Return a container's visible title. For admonitions, fall back to the type."""
    titles = [attributes[key] for key in (*_TITLES, *_NAMES) if attributes.get(key)]
    kinds = [name, *(attributes.get(key, "") for key in ("type", "style", "color"))]
    titles += [kind.capitalize() for kind in kinds if is_admonition(kind)]
    return titles[0] if titles else ""


def is_admonition(name: str) -> bool:
    """Return whether a name or label is just an admonition type, such as "Warning"."""
    return name.lower() in _ADMONITIONS


def is_independent(name: str) -> bool:
    """Return whether this type of container is known to be self-contained."""
    return is_admonition(name) or bool(_INDEPENDENT.search(name))


def find_text(attributes: dict[str, str], label: str = "") -> str:
    """Return a component's visible attributes other than its `label`, such as a card's description."""
    return ": ".join(attributes[key] for key in _TEXTS if attributes.get(key, "") not in {"", label})


def strip_tags(text: str) -> str:
    """Collapse a text to one line, and remove any tags outside code."""
    return " ".join(html.unescape(_TAG.sub(r"\1", text)).split())
