"""Shorten a long text to an outline of its headings and list items, plus its most relevant parts."""

from __future__ import annotations

import re
from collections.abc import Sequence

import numpy as np

from mnemolog.projections.words.scoring import TermIndex
from mnemolog.recall.language.passages import find_passage
from mnemolog.recall.weights import WEIGHTS

_CODE = re.compile(r"(?ms)^[ \t]*```.*?(?:^[ \t]*```[ \t]*$|\Z)")
"""A fenced Markdown code block, possibly unclosed."""
_PART_START = re.compile(r"\n(?=#|\d{1,9}[.)] |[-*•] )|(?<=\n)\n(?=\S)")
"""Matches the line break before a heading, top-level list item or paragraph."""
_HEADING = re.compile(r"#+ (.{1,90}?)(?::?$|(?<=.{70}) )")
"""Captures "Day one" from "## Day one:". Here and below, long heads are cut at a space after 70 characters."""
_ITEM_HEAD = re.compile(r"(?=\d+[.)] |[-*•] )(.{4,90}?)(?::(?: |$)|\uff1a| [-\u2013] |$|(?<=.{70}) )")
"""Captures "2. Ribeira" from "2. Ribeira: the old quarter by the river"."""
_BULLETS = ("- ", "* ", "• ")
_CUT = "…"
_FENCE = "```"
_READ_CHARACTERS = 100_000
_LINE_BYTES = 6
_LEAST_BYTES = 120
"""With less room than this, only the best part's head (its title) is shown."""
_BEST_PART_SHARE = 7 / 8
"""The maximum share reserved for the best part, so that some heads still fit."""


def make_outline(text: str, query: str, most_bytes: int) -> str:
    """Shorten a text to an outline, keeping the parts that best match the query in full.

    Headings and the beginnings of list items use up to half of the bytes, or less if the best part needs more, as a
    code block may.
    """
    parts = _split_parts(text[:_READ_CHARACTERS])
    best, *others = _rank_parts(parts, query)
    reserved = min(max(_measure(parts[best]), most_bytes // 2), int(most_bytes * _BEST_PART_SHARE))
    shown = _choose_heads(parts, most_bytes - reserved)
    room = most_bytes - sum(map(_measure, shown))

    # `shown` starts with each part's head, or "". Expand the parts that fit, best first.
    for place in (best, *others):
        room += _measure(shown[place])
        if _measure(parts[place]) <= room:
            shown[place] = parts[place]
        elif place == best and room >= _LEAST_BYTES:
            shown[place] = _cut_part(parts[place], query, room)
        room -= _measure(shown[place])

    if len(text) > _READ_CHARACTERS:
        shown.append("")  # Add an ellipsis for the text beyond the read limit.
    return _join_parts(shown)


def _split_parts(text: str) -> list[str]:
    parts = []
    for prose, code in zip(_CODE.split(text), [*_CODE.findall(text), ""], strict=True):
        parts += [*_PART_START.split(prose), code]
    return [part.strip("\n").rstrip() for part in parts if part.strip()] or [_CUT]


def _rank_parts(parts: Sequence[str], query: str) -> list[int]:
    """Return the part indexes, best first. Each part is scored with its heading, and code gets a bonus."""
    titled = []
    heading = ""
    for part in parts:
        if part.startswith("#"):
            heading = part.partition("\n")[0][:200]
        titled.append(f"{heading} {part}")

    index = TermIndex()
    index.add(titled)
    is_code = np.array([bool(_CODE.match(part)) for part in parts])
    return list(np.argsort(-index.scores(query) - WEIGHTS.code * is_code, kind="stable").tolist())


def _choose_heads(parts: Sequence[str], room: int) -> list[str]:
    heads = [""] * len(parts)
    for place in sorted(range(len(parts)), key=lambda place: parts[place].startswith(_BULLETS)):
        head = _shorten_to_head(parts[place])
        if _measure(head) <= room:
            heads[place] = head
            room -= _measure(head)
    return heads


def _shorten_to_head(part: str) -> str:
    """Return a heading, or a list item up to its first colon or dash; "" for any other part."""
    first_line = part[:200].partition("\n")[0].rstrip()
    is_bold = first_line.startswith("**")  # Models often use bold lines as headings.
    plain_line = "# " * is_bold + first_line.replace("**", "")
    match = _HEADING.match(plain_line) or _ITEM_HEAD.match(plain_line)
    if not match:
        return ""
    is_only_head = part == first_line and part.replace("**", "").rstrip(":").endswith(match[1])
    return part if is_only_head else match[1] + _CUT


def _cut_part(part: str, query: str, most_bytes: int) -> str:
    """Return the passage that best matches the query. Code is cut by lines and keeps its fence."""
    if not _CODE.match(part):
        return find_passage(part, query, most_bytes)

    fence, *lines = part.split("\n")
    if lines and lines[-1].strip() == _FENCE:
        lines.pop()
    frame_bytes = _measure(f"{fence}\n{_CUT}\n{_CUT}\n{_FENCE}")
    start, end = _choose_lines(lines, query, most_bytes - frame_bytes)
    if start == end:  # Minified code may have no line short enough.
        return find_passage(part, query, most_bytes)
    return "\n".join([fence, *[_CUT] * (start > 0), *lines[start:end], *[_CUT] * (end < len(lines)), _FENCE])


def _choose_lines(lines: Sequence[str], query: str, room: int) -> tuple[int, int]:
    """Return the range of lines that best matches the query, or the first lines if nothing matches.

    The first lines of code are usually imports or headers, which are rarely what the user wants.
    """
    if not lines or room <= 0:
        return 0, 0

    index = TermIndex()
    index.add(lines)
    scores = index.scores(query)
    # Use cumulative sums, so that the score or size of any range of lines is a single subtraction.
    gains = np.cumsum([0, *scores])
    sizes = np.cumsum([0, *(_measure(line + "\n") for line in lines)])

    # Try ranges that start at the first line or at a matching line, and make each as long as will fit.
    starts = np.union1d([0], np.flatnonzero(scores))
    ends = np.searchsorted(sizes, sizes[starts] + room, side="right") - 1
    best = int(np.argmax(gains[ends] - gains[starts]))
    start, end = int(starts[best]), int(ends[best])
    if end == len(lines):  # Use the remaining room for lines before the match.
        start = int(np.searchsorted(sizes, sizes[end] - room))
    return start, end


def _join_parts(parts: Sequence[str]) -> str:
    lines: list[str] = []
    for part in parts:
        if part or not (lines and lines[-1].endswith(_CUT)):
            lines.append(part or _CUT)
    return "\n".join(lines)


def _measure(part: str) -> int:
    return len(part.encode()) + _LINE_BYTES * bool(part)
