"""Special handling for memories imported from handbook pages or note files.

These memories start with their headings, as in "Travel / Hotels: Book through the portal." Their metadata includes the
`section` and the page (`origin`). A context has only a few slots for shared memories (`WEIGHTS.shared_places`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from mnemolog.domain.ports.queries import MemoryRow
from mnemolog.domain.ports.search import RankedMemory, SearchQuestion
from mnemolog.domain.text.page_subjects import LABEL_COLUMNS, SUBJECT, name_subject
from mnemolog.domain.values.conditions import AnyOf, Comparison, Condition
from mnemolog.recall.weights import WEIGHTS

_MOST_HEADING_CHARACTERS = 300
_MOST_ASKED_HEADING_CHARACTERS = 100
_MOST_NAME_CHARACTERS = 80
_NAME_WORD = re.compile(r"""[^\s\[\]()":]+""")
"""A word in a file name, excluding characters that could imitate the context's markup."""
_STEPS = re.compile(r"(?:^|: )\d{1,3}\. .*\n(?:.*\n){0,30}?\d{1,3}\. ", re.MULTILINE)
"""Matches two numbered list items. The first may directly follow the headings."""
_LIST_OR_ROW = re.compile(r"\n(?:-|\d{1,3}\.) |\(one row of a table\)")
"""Matches a list item, or the label that the importer adds to a table row."""
_PART_NUMBER = re.compile(r"\(incomplete: part (\d{1,6}) of")
"""Matches the label that an import adds when it splits a text, as in "(incomplete: part 2 of"."""
_WORD = re.compile(r"\w+")
_SHORT_CHARACTERS = 500
_SEARCHED_CHARACTERS = 3_000
_LEAST_STEPS_SHARE = 0.8
"""Numbered steps can replace a paragraph if they reach this fraction of its score."""


def find_headings(row: MemoryRow) -> str:
    """Return the headings at the start of a memory, such as "Travel / Hotels: ", or ""."""
    metadata = _read_metadata(row)
    section = next(filter(None, map(metadata.get, (SUBJECT, *reversed(LABEL_COLUMNS), "section"))), None)
    if not isinstance(section, str):
        return ""
    before, heading, _ = row["content"][:_MOST_HEADING_CHARACTERS].partition(f"{section}: ")
    return before + heading if heading else ""


def name_note(row: MemoryRow) -> str:
    """Return a label for an imported note, such as `in note "Mia"`, or "" if the file name is redundant."""
    metadata = _read_metadata(row) if (row.get("key") or "").startswith("notes/") else {}
    source = metadata.get("source")
    if "origin" not in metadata or not isinstance(source, str):
        return ""

    name = " ".join(_NAME_WORD.findall(name_subject(source)[:_MOST_NAME_CHARACTERS]))
    is_repeated = row["content"].casefold().startswith((f"{name.casefold()}: ", f"{name.casefold()} / "))
    return f'in note "{name}"' if name and not is_repeated else ""


def has_steps(text: str) -> bool:
    """Return whether a text contains numbered steps."""
    return _STEPS.search(text, endpos=_SEARCHED_CHARACTERS) is not None


def remove_heading_words(query: str, headings: str) -> str:
    """Remove a memory's heading words from a query, because they cannot help to choose a passage."""
    heading_words = _find_words(headings)
    return _WORD.sub(lambda word: "" if word[0].casefold() in heading_words else word[0], query)


def ask_for_section(question: SearchQuestion, hits: Sequence[RankedMemory]) -> SearchQuestion | None:
    """Build a follow-up search within the sections that the query may refer to, or return None if none is needed.

    Long procedures score lower than short texts that mention their heading, so the first search may miss them.
    """
    heading = question.text.strip(" \n.?!")
    if len(hits) < question.limit or not 0 < len(heading) <= _MOST_ASKED_HEADING_CHARACTERS:
        return None
    sections = list(filter(None, map(_get_section, hits)))
    if not sections:
        return None

    query_words = _find_words(heading)
    named_sections = tuple(section for section in sections if _find_words(section) <= query_words)
    has_heading = Condition((Comparison("section", "$icontains", (heading,)),))
    is_further_part = Condition((Comparison("section", "$in", named_sections),))
    callers_tests = question.where.tests if question.where else ()
    where = Condition(
        (*callers_tests, AnyOf((has_heading, is_further_part))), question.where.tenant if question.where else None
    )
    return replace(question, where=where, must_match=False)


def order_shared(hits: Sequence[RankedMemory], section_hits: Sequence[RankedMemory], query: str) -> list[RankedMemory]:
    """Order shared hits for inclusion in a context, and reassign their scores to match.

    If the query is a heading, its section comes first, because scores cannot distinguish headings from body text.
    `section_hits` are the results of `ask_for_section`, and are only used if the query matches their heading.
    """
    query_words = _find_words(query) if len(query) <= _MOST_HEADING_CHARACTERS else set()
    named = {hit.memory["id"]: hit for hit in (*hits, *section_hits) if _is_under_heading(hit, query_words)}
    if not named:
        return _prefer_steps(hits)

    ordered = sorted(named.values(), key=lambda hit: _rank_in_section(hit, query_words))
    ordered += [hit for hit in hits if hit.memory["id"] not in named]
    scores = sorted((hit.score for hit in ordered), reverse=True)
    return [hit._replace(score=score) for hit, score in zip(ordered, scores, strict=True)]


def _get_section(hit: RankedMemory) -> str:
    return str(_read_metadata(hit.memory).get("section", ""))


def _is_under_heading(hit: RankedMemory, query_words: set[str]) -> bool:
    """Return whether a query only uses words from the hit's headings, and includes one heading in full."""
    headings = find_headings(hit.memory)
    if not query_words <= _find_words(headings):
        return False
    return any(words and words <= query_words for words in map(_find_words, headings.split(" / ")))


def _rank_in_section(hit: RankedMemory, query_words: set[str]) -> tuple[bool, bool, int]:
    """Return a sort key: a section before its subsections, steps before other text, and parts in their order."""
    text = hit.memory["content"]
    headings = find_headings(hit.memory)
    is_in_subsection = not _find_words(headings.rpartition(" / ")[2]) <= query_words
    part = _PART_NUMBER.match(text, len(headings))
    return is_in_subsection, not has_steps(text), int(part[1]) if part else 1


def _find_words(text: str) -> set[str]:
    return set(_WORD.findall(text.casefold()))


def _prefer_steps(hits: Sequence[RankedMemory]) -> list[RankedMemory]:
    """Move a page's numbered steps into the top hits. Pinned memories do not count towards the limit.

    Every chunk of a page contains its title, and short chunks score highest. The steps therefore replace the page's
    last short paragraph if they score nearly as well. The best hit is never replaced.
    """
    ranked = [hit for hit in hits if not hit.memory.get("pinned")]
    places = WEIGHTS.shared_places
    for index, steps in enumerate(ranked[places:], places):
        if not has_steps(steps.memory["content"]):
            continue
        for place in range(places - 1, 0, -1):
            paragraph = ranked[place]
            if _gives_way(paragraph, steps):
                ranked[place] = steps._replace(score=paragraph.score)
                ranked[index] = paragraph._replace(score=steps.score)
                return [*ranked, *(hit for hit in hits if hit.memory.get("pinned"))]
    return list(hits)


def _gives_way(hit: RankedMemory, steps: RankedMemory) -> bool:
    """Return whether `steps` may replace a hit.

    The hit must be a short, similarly scored paragraph on the same page.
    """
    text = hit.memory["content"]
    if len(text) > _SHORT_CHARACTERS or _LIST_OR_ROW.search(text) or steps.score < _LEAST_STEPS_SHARE * hit.score:
        return False
    page = _read_metadata(hit.memory).get("origin")
    return page is not None and page == _read_metadata(steps.memory).get("origin")


def _read_metadata(row: MemoryRow) -> dict[str, Any]:
    return json.loads(row["metadata"] or "null") or {}
