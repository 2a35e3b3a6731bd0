"""Convert the repeats and contradictions found in a piece into links between memories.

A *piece* is a group of messages that a model read together, and each of its *sentences* becomes a memory. A *lineage*
is a chain of memories that replaced one another, such as Berlin, Lisbon and Rome for where a user lives.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypedDict

from mnemolog.domain.aggregates.learning import TWIN_LIMIT, EarlierSentence
from mnemolog.domain.aggregates.memory import Kind
from mnemolog.domain.aggregates.message import Given
from mnemolog.domain.ports.queries import MemoryRow, date_memory, get_kind, get_version
from mnemolog.extraction.comparing import Relation
from mnemolog.extraction.reading import ExtractedSentence

Source = MemoryRow | int
"""A stored memory, or the position of an earlier sentence in the piece."""


class Match(NamedTuple):
    """How a sentence relates to a memory or an earlier sentence. `is_equal` means that their texts are the same."""

    source: Source
    relation: Relation
    is_equal: bool = False


class Link(TypedDict, total=False):
    """The fields that link a `Sentence` to lineages."""

    replaces: Given
    """The stored memory whose lineage the sentence joins."""
    repeats: str
    """The id of a member of that lineage that says the same thing."""
    follows: EarlierSentence
    """An earlier sentence in the same piece, used instead of `replaces`."""
    says_less: bool
    """Whether the old text is more detailed than the sentence, and so stays current."""
    twins: list[Given | EarlierSentence]
    """Other texts that the sentence outdates."""
    forgets: list[str]
    """For a request to forget, the ids of messages that have no current memory to replace."""


def make_links(sentences: Sequence[ExtractedSentence], matches: Mapping[str, Sequence[Match]]) -> list[Link]:
    """Return the link of each sentence, given the matches of its text."""
    links: list[Link] = []
    outdated_before: list[Source] = []
    merged: list[Source] = []  # sentences that repeat a more detailed text
    for position, sentence in enumerate(sentences):
        # Don't link to sentences that were merged into a more detailed text, since contradicting one need not outdate
        # that text. If two sentences contradict the same memory, link only the first, since they may be compatible.
        free = [
            match
            for match in matches[sentence.text]
            if match.source not in merged and (match.relation == "repeats" or match.source not in outdated_before)
        ]
        outdated = [match.source for match in free if match.relation == "outdates"]
        outdated = sorted(outdated, key=_rank_for_lineage, reverse=True)[:TWIN_LIMIT]
        link = _choose_link(_find_repeat(free, sentence.kind, sentences), outdated)

        links.append(link)
        outdated_before += outdated
        if link.get("says_less"):
            merged.append(position)
    return links


def _choose_link(repeat: Match | None, outdated: Sequence[Source]) -> Link:
    """Choose a sentence's link.

    Prefer a text that it fully repeats, then one that it outdates, then a more detailed one.
    """
    if repeat and repeat.relation == "repeats":
        return _make_link(repeat.source, twins=outdated, repeats=True)
    if outdated:
        return _make_link(outdated[0], twins=outdated[1:], repeats=False)
    if repeat:
        return _make_link(repeat.source, twins=[], repeats=True) | Link(says_less=True)
    return Link()


def _find_repeat(matches: Sequence[Match], kind: Kind, sentences: Sequence[ExtractedSentence]) -> Match | None:
    for match in matches:
        if match.relation != "outdates" and (repeat := _check_repeat(match, kind, sentences)):
            return repeat
    return None


def _check_repeat(match: Match, kind: Kind, sentences: Sequence[ExtractedSentence]) -> Match | None:
    """Restrict a repeat between different kinds of memory, so that the confirmed one stays current.

    Pasted text that repeats a standing instruction must not cancel or extend it, and a fact must not hide a new
    instruction.
    """
    old_kind = sentences[match.source].kind if isinstance(match.source, int) else get_kind(match.source)
    if kind == old_kind:
        return match
    if kind != "fact":
        return match if match.relation == "repeats" else None
    return match._replace(relation="says less") if match.is_equal or match.relation == "says less" else None


def _rank_for_lineage(source: Source) -> tuple[bool, bool, int]:
    """Rank the texts that a sentence outdates.

    The sentence joins the lineage of the highest one, so that an undo can restore its pin.
    """
    # A pinned memory ranks highest, then an earlier sentence, then any other memory. Among equals, the newest wins.
    if isinstance(source, int):
        return False, True, source
    return source.get("pinned", False), False, date_memory(source)


def _make_link(source: Source, *, twins: Sequence[Source], repeats: bool) -> Link:
    link = Link(twins=[_name_source(twin) for twin in twins]) if twins else Link()
    if isinstance(source, int):
        link["follows"] = EarlierSentence(part=source, repeats=repeats)
    else:
        link["replaces"] = Given(id=source["id"], version=get_version(source))
        if repeats:
            link["repeats"] = source["id"]
    return link


def _name_source(source: Source) -> Given | EarlierSentence:
    if isinstance(source, int):
        return EarlierSentence(part=source)
    return Given(id=source["id"], version=get_version(source))
