"""Stop user text and tool results from imitating one of mnemolog's blocks, such as `<recalled note=…>`.

1. Text is only changed if it contains a block: an opening tag with a `note` that ends its line or is followed by a
   closing tag. The `<` of our tags then becomes `&lt;`. Other markup, and text that only mentions a tag, is unchanged.
2. The result depends only on the text, so a message is the same in every request. Provider caches and signed thinking
   stay valid, as long as model replies are not passed through this module.
3. Escaping is only applied when sending to a model. Stored text is unchanged.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, TypeVar, cast

# The soft hyphen, zero-width characters, direction marks, invisible operators and the byte order mark.
_INVISIBLE = r"\u00ad\u200b-\u200f\u2060-\u2064\ufeff"
_GAP = rf"[\s{_INVISIBLE}]*+"
# Matches spaces up to a line break, an escaped line break in a JSON string, or the end of the text.
_LINE_END = rf"(?:[^\S\n]|[{_INVISIBLE}])*+(?:\n|\\[rn]|\Z)"


def _spell(*words: str) -> str:
    """Return a pattern that matches any of the words, even with invisible characters inside them."""
    return "(?:" + "|".join(f"[{_INVISIBLE}]*+".join(word) for word in words) + ")"


_NAME = _spell("recalled", "user_rules")
# Matches `<recalled note="stored data">`, even with other attributes, without its `>`, or inside a JSON string.
_OPENING = re.compile(
    rf"<{_GAP}{_NAME}(?![\w-])[^<>]*?(?<![\w-]){_spell('note')}{_GAP}="
    rf'(?:{_GAP}"[^"\n]*+")?[^<>\n]*+>?(?P<line_end>(?={_LINE_END}))?',
    re.IGNORECASE,
)
_CLOSING = re.compile(rf"<{_GAP}\\?/{_GAP}{_NAME}(?![\w-])", re.IGNORECASE)  # `</recalled`, or `<\/recalled` in JSON
_TAG = re.compile(rf"<(?={_GAP}{_NAME})", re.IGNORECASE)  # only the `<` of `<recalled` or `<user_rules`
# Matches the `&lt;` that starts an escaped `recalled` or `user_rules` tag.
_DEFUSED_TAG = re.compile(rf"&lt;(?={_GAP}(?:\\?/{_GAP})?{_NAME})", re.IGNORECASE)
_TEXT_FIELDS = ("content", "text", "output", "stdout", "stderr", "source")
_MAX_DEPTH = 16
_T = TypeVar("_T")


def defuse_blocks(value: _T) -> _T:
    """Escape look-alike blocks in a text, list of parts or message. If there are none, return the same object."""
    texts = _list_texts(value, 0)
    if not _TAG.search("".join(texts)):
        return value

    defused = _defuse_texts(texts)
    return value if defused == texts else cast("_T", _replace_texts(value, iter(defused), 0))


def restore_blocks(text: str) -> str:
    """Restore the user's original text from a model request by reversing `defuse_blocks`."""
    restored = _DEFUSED_TAG.sub("<", text)
    # If escaping does not reproduce this text, the user wrote the `&lt;` themselves.
    return restored if defuse_blocks(restored) == text else text


def _defuse_texts(texts: Sequence[str]) -> list[str]:
    """Defuse the texts of one message. A model reads them together, so a block may span several."""
    joined_places = _find_block_tags("".join(texts)) if len(texts) > 1 else set()

    defused = []
    start = 0  # where `text` begins in the joined texts
    for text in texts:
        places = _find_block_tags(text)
        places |= {tag.start() for tag in re.finditer("<", text) if start + tag.start() in joined_places}
        defused.append(_escape_tags(text, places))
        start += len(text)
    return defused


def _find_block_tags(text: str) -> set[int]:
    """If the text contains a fake block, return the positions of all mnemolog tags in it.

    All must be escaped, or the remaining tags could form a new block.
    """
    closings = [tag.start() for tag in _CLOSING.finditer(text)]
    last_closing = max(closings, default=-1)

    # Try a match at every tag, since one can be nested in another's `note` attribute.
    places = [tag.start() for tag in _TAG.finditer(text)]
    openings = filter(None, (_OPENING.match(text, place) for place in places))
    has_block = any(tag["line_end"] is not None or tag.start() < last_closing for tag in openings)
    return {*places, *closings} if has_block else set()


def _escape_tags(text: str, places: Container[int]) -> str:
    return re.sub("<", lambda tag: "&lt;" if tag.start() in places else "<", text)


def _list_texts(value: Any, depth: int) -> list[str]:
    """Return the texts in a value. `_replace_texts` must visit them in the same order."""
    if isinstance(value, str):
        return [value]
    if isinstance(value, list | tuple) and depth < _MAX_DEPTH:
        return [text for element in value for text in _list_texts(element, depth + 1)]
    if isinstance(value, Mapping) and depth < _MAX_DEPTH:
        return [text for name in _list_text_fields(value) for text in _list_texts(value[name], depth + 1)]
    return []


def _replace_texts(value: Any, texts: Iterator[str], depth: int) -> Any:
    if isinstance(value, str):
        return next(texts)
    if isinstance(value, list | tuple) and depth < _MAX_DEPTH:
        return [_replace_texts(element, texts, depth + 1) for element in value]
    if isinstance(value, Mapping) and depth < _MAX_DEPTH:
        return {**value, **{name: _replace_texts(value[name], texts, depth + 1) for name in _list_text_fields(value)}}
    return value


def _list_text_fields(holder: Mapping[str, Any]) -> list[str]:
    """Return the fields that may contain text. Anthropic's plain documents store theirs in `source.data`."""
    names = (*_TEXT_FIELDS, "data") if holder.get("type") == "text" else _TEXT_FIELDS
    return [name for name in names if name in holder]
